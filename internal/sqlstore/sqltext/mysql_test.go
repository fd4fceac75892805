package sqltext_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

func TestScanMySQL(t *testing.T) {
	t.Parallel()
	for want, texts := range map[string][]string{
		"plain": {
			"", ";", "(select 1) union (select 2);", "/* commit; */ select /*+ hint */ 1", "select 1 # ; commit", "select 1 -- ; commit",
			"select `a;commit`, 'b;commit'", `insert into t values ('it\'s')`, "update t set autocommit = 1", "set @a = 'autocommit'",
			"create temporary table t (a int)", "CREATE OR REPLACE TEMPORARY TABLE t (a int)", "drop temporary table t", "savepoint a",
			"rollback work to savepoint a", "set statement max_statement_time = 1 for select 1 for update", "load data infile 'f' into table t",
		},
		"opaque": {"call p()", "do f()", "select 1; CALL p", "select /*!50000 1 */", "/*!99999 select */ commit", `select 'a\'; commit; select ''`},
		"refused": {
			"commit", "begin", "use other", "flush tables", "create index i on t (a)", "/*!50000 commit */", "/*M! commit */", "/*! */ commit", "/* /* */ commit",
			"select 1--1; commit", "select $a$; commit; $a$", "select (; commit", "set `autocommit` = 1", "set session transaction read only", "set password = 'x'",
			"set @ackafter_autocommit = 0", "release savepoint `ACKAFTER_RUN`", "rollback", "load index into cache t", "l: begin not atomic commit; end",
		},
	} {
		for _, text := range texts {
			got := "plain"
			if e := sqltext.ScanMySQL(text); e.EndsTransaction {
				got = "refused"
			} else if e.Opaque {
				got = "opaque"
			}
			if got != want {
				t.Errorf("%q is %s, want %s", text, got, want)
			}
		}
	}
}
