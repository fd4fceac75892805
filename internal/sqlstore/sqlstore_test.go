package sqlstore_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

func TestExpand(t *testing.T) {
	t.Parallel()
	const template = `select {greatest {interval $1}, 0}, {unknown} from @inbox as i {lock i}`
	other := &sqlstore.Syntax{
		Macros:  map[string]string{"greatest": "max(ARG)", "interval": "(ARG)", "lock": ""},
		Respell: strings.NewReplacer("$", "?").Replace,
	}
	for d, want := range map[*sqlstore.Dialect]string{
		sqlstore.NewDialect(other): `select max((?1), 0), {unknown} from inbox as i `,
		sqlstore.Postgres(""):      `/*NO LOAD BALANCE*/ select greatest((($1)::bigint * interval '1 microsecond'), 0), {unknown} from inbox as i for update of i`,
	} {
		for range 2 { // The second result comes from the cache.
			if got := d.Expand(template); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
	}
}

// A schema's name is not part of the template.
func TestExpandKeepsSchema(t *testing.T) {
	t.Parallel()
	if got, want := sqlstore.Postgres(`@{now} "$1"`).Expand(`@inbox`), `"@{now} ""$1""".inbox`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestStateOverrulesItsClass(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]driver.Class{
		"53100": driver.ClassUnavailable, "53400": driver.ClassMessage,
		"57P01": driver.ClassUnavailable, "57014": driver.ClassMessage,
		"40001": driver.ClassContention, "40002": driver.ClassMessage, "": driver.ClassMessage,
	} {
		if got := sqlstore.Classify(state); got != want {
			t.Errorf("SQLSTATE %q: class %d, want %d", state, got, want)
		}
	}
}

// Both stores embed Store, so a new exported method would become public API.
func TestStoreExportsOnlyDriverMethods(t *testing.T) {
	t.Parallel()
	var allowed []string
	for m := range reflect.TypeFor[driver.Store[any]]().Methods() {
		allowed = append(allowed, m.Name)
	}
	for m := range reflect.TypeFor[*sqlstore.Store]().Methods() {
		if !slices.Contains(allowed, m.Name) {
			t.Errorf("Store.%s is in no interface of package driver", m.Name)
		}
	}
}
