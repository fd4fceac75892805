package plans_test

import (
	"fmt"
	"runtime/debug"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

// MySQL plans each call. It counts rows only for the session, so the limit is for a whole call of the store.
func openMySQL(t *testing.T, server string, check func()) database {
	dsn := mysqltest.Migrated(t, server)
	db := mysqltest.Open(t, dsn)
	var total int
	d := database{
		admin: mysqltest.Open(t, dsn), analyze: "analyze table", rounds: 1, hasSnapshots: true, words: wordsWithIntegerTimes("binary"), series: mysqltest.Series,
		runWorkload: sqlWorkload(t, db, check),
		expensive: func() []string {
			before := total
			total = 0
			for _, name := range []string{"Handler_read_key", "Handler_read_next", "Handler_read_prev", "Handler_read_rnd_next"} {
				var n int
				must(t, db.QueryRowContext(t.Context(), "show session status like '"+name+"'").Scan(&name, &n))
				total += n
			}
			if total-before < grownRows {
				return nil
			}
			return []string{fmt.Sprintf("a call reads %d rows:\n%s", total-before, debug.Stack())}
		},
	}
	for _, table := range growingTables {
		d.exec(t, "alter table "+table+" stats_auto_recalc = 0")
	}
	return d
}
