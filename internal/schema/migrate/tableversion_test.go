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
	const now, next = migrations.Version, migrations.Version + 1
	for _, row := range []struct {
		name              string
		breaking, applied int
		advice            string // empty: no error
	}{
		{"current tables", 7, now, ""},
		{"older tables", 7, now - 1, "ackafter migrate up"},
		{"additive migration of a newer release", now, next, ""},
		{"breaking migration of a newer release", next, next, "use a newer release"},
	} {
		err := migrate.TableVersion{Breaking: row.breaking, Applied: row.applied}.Require()
		switch {
		case row.advice == "" && err != nil:
			t.Errorf("%s: %v", row.name, err)
		case row.advice != "" && (!errors.Is(err, inbox.ErrSchemaVersion) || !strings.Contains(err.Error(), row.advice)):
			t.Errorf("%s: got %v, want ErrSchemaVersion with %q", row.name, err, row.advice)
		}
	}
}
