package pgtest_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

//nolint:paralleltest // The second user gets what the first has left.
func TestSchemaIsReusedOnlyAsNew(t *testing.T) {
	url := pgtest.URL(t, pgtest.Postgres)
	var taken []string
	for name, test := range map[string]struct {
		change   string
		isReused bool
	}{
		"own table":     {"create table effects (id serial)", true},
		"function":      {"create function one() returns int language sql as 'select 1'", false},
		"dropped table": {"drop table inbox_outbox", false},
		"version":       {"update inbox_schema set version = 99", false},
	} {
		t.Run(name, func(t *testing.T) {
			schemas := pgtest.NewSchemas(t, url)
			distinct := map[string]bool{}
			for _, user := range []string{"first", "second"} {
				t.Run(user, func(t *testing.T) {
					db := schemas.Take(t)
					distinct[db.Schema] = true
					taken = append(taken, db.Schema)
					if _, err := db.Pool(t, nil).Exec(t.Context(), test.change); err != nil {
						t.Fatal(err)
					}
				})
			}
			if isReused := len(distinct) == 1; isReused != test.isReused {
				t.Errorf("reused: %v, want %v", isReused, test.isReused)
			}
		})
	}
	var left int
	pool := pgtest.DB{URL: url}.Pool(t, nil)
	if err := pool.QueryRow(t.Context(), "select count(*) from pg_namespace where nspname = any($1)", taken).Scan(&left); err != nil {
		t.Fatal(err)
	}
	if left > 0 {
		t.Errorf("%d schemas are left", left)
	}
}
