package migrate_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/migrations"
)

func TestRequire(t *testing.T) {
	t.Parallel()
	const base, next = migrations.MinVersion, migrations.Version + 1
	for _, row := range []struct {
		name                    string
		breaking, applied, need int
		advice                  string // empty: no error
	}{
		{"oldest supported tables", base, base, base, ""},
		{"older tables", base - 1, base - 1, base, "ackafter migrate up"},
		{"additive migration of a newer release", base, next, base, ""},
		{"breaking migration of a newer release", next, next, base, "use a newer release"},
		{"feature before its migration", base, base, next, "ackafter migrate up"},
		{"feature after its migration", base, next, next, ""},
	} {
		err := migrate.TableVersion{Breaking: row.breaking, Applied: row.applied}.Require(row.need)
		switch {
		case row.advice == "" && err != nil:
			t.Errorf("%s: %v", row.name, err)
		case row.advice != "" && (!errors.Is(err, inbox.ErrSchemaVersion) || !strings.Contains(err.Error(), row.advice)):
			t.Errorf("%s: got %v, want ErrSchemaVersion with %q", row.name, err, row.advice)
		}
	}
}
