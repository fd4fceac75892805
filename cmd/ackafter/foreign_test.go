package main

import (
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
)

const notOurs = " was not created by ackafter"

func (term *terminal) makePlace() {
	if term.schema == "" {
		term.makeFile()
	} else {
		term.exec(`create schema "` + term.schema + `"`)
	}
}

func (term *terminal) wantSQLError(script, want string) {
	term.t.Helper()
	db := term.open()
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(term.t.Context(), script); err == nil || !strings.Contains(err.Error(), want) {
		term.t.Errorf("the script returns %v, want %q", err, want)
	}
}

func (term *terminal) wantDownRefused(table string) {
	term.t.Helper()
	term.run("migrate", "down", "--yes").expect(term.t, exitFailure, table+notOurs, "rename it")
	if table != migrations.GooseTable {
		term.wantSQLError(term.must("migrate", "sql", "--down"), table+notOurs)
	}
}

func TestForeignTablesAreRefused(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.makePlace()
		ups := term.must("migrate", "sql")
		tables := []string{migrations.GooseTable}
		for _, match := range regexp.MustCompile(`(?i)create table (?:if not exists )?(\w+)`).FindAllStringSubmatch(ups, -1) {
			if match[1] != "inbox_parked_new" {
				tables = append(tables, match[1])
			}
		}
		for _, table := range tables {
			term.exec("create table " + table + " as select 7 as version, 10 as applied, 'a' as message_key")
			term.run("migrate", "up").expect(t, exitFailure, table+notOurs, "rename it")
			term.wantDownRefused(table)
			if term.isMySQL() && table != migrations.GooseTable {
				if output, err := term.runClient(ups); err == nil || !strings.Contains(output, table+notOurs) {
					t.Errorf("the client returns %v: %s, want %q", err, output, table+notOurs)
				}
			}
			term.wantRows(1, "version = 7 and applied = 10", table)
			term.exec("drop table " + table)
			if term.isMySQL() { // The script has committed the migrations before this table's.
				term.run("migrate", "down", "--yes")
			}
		}
	})
}

// The tables hold a version, as after an older release has accepted a team's table on MySQL.
func TestForeignTableAmongOurs(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.exec("alter table inbox_marks rename to kept", "create view inbox_marks as select * from kept")
		term.wantDownRefused("inbox_marks")
		term.exec("drop view inbox_marks", "create table inbox_marks as select 1 as id")
		term.wantDownRefused("inbox_marks")
		term.wantRows(0, "true", "inbox_actions")

		// Its users may add to a table of ours, and have tables with similar names.
		term.exec("alter table inbox_marks rename to inbox_mine", "alter table kept rename to inbox_marks", "alter table inbox add column mine integer")
		term.must("migrate", "up")
		term.run("migrate", "down", "--yes").expect(t, exitOK, "dropped")
		term.wantRows(1, "true", "inbox_mine")
	})
}

// pipeToClient runs a script with the command-line client of MariaDB, which also works with MySQL.
func (term *terminal) pipeToClient(script string) {
	term.t.Helper()
	if output, err := term.runClient(script); err != nil {
		term.t.Fatalf("%v: %s", err, output)
	}
}

func (term *terminal) runClient(script string) (output string, err error) {
	t := term.t
	t.Helper()
	cfg := mysqltest.Parse(t, term.url)
	host, port, err := net.SplitHostPort(cfg.Addr)
	noError(t, err)
	client := exec.CommandContext(t.Context(), testenv.Program(t, "mariadb"), "--no-defaults", "--protocol=tcp", "--host="+host, "--port="+port, "--user="+cfg.User, "--password="+cfg.Passwd, cfg.DBName)
	client.Stdin = strings.NewReader(script)
	printed, err := client.CombinedOutput()
	return string(printed), err
}

func TestAdoptedTableOnMySQL(t *testing.T) {
	t.Parallel()
	released, err := os.ReadFile("../../migrations/mysql/0010_inbox.up.sql")
	noError(t, err)
	mysqltest.Each(t, func(t *testing.T, server string) {
		term := &terminal{t: t, url: mysqltest.Empty(t, server)}
		term.exec("create table inbox_guard (id bigint, tenant text, consumer text, message_key text)") // Only the types differ.
		term.run("migrate", "up").expect(t, exitFailure, "inbox_guard"+notOurs)
		term.exec("drop table inbox_guard", "create table inbox as select 'a' as message_key, now() as processed_at", string(released))
		term.run("migrate", "up").expect(t, exitFailure, "inbox"+notOurs)
		term.wantSQLError(term.must("migrate", "sql"), "docs/deploying.md)")
		term.wantDownRefused("inbox")
		if o := term.run("check"); !strings.Contains(o.stdout, "not ackafter's") {
			t.Errorf("check: %+v", o)
		}

		term.exec("rename table inbox to handled")
		term.pipeToClient(term.must("migrate", "sql"))
		term.run("check", "--json").lacks(t, "claim_procedure")
		term.run("show", "a").expect(t, exitNotFound)
		term.exec(term.must("migrate", "sql", "--down"))
		term.wantRows(1, "true", "handled")
	})
}

// A table with all of our columns is still foreign if its migration has not run.
func TestForeignTableOfALaterMigration(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		if term.isMySQL() {
			t.Skip("the tables of MySQL begin at version 10")
		}
		term.makePlace()
		term.exec("create table mine (id integer)", "create index inbox_expiry on mine (id)")
		term.run("migrate", "up").expect(t, exitFailure, "inbox_expiry"+notOurs)
		term.exec("drop table mine")
		term.must("migrate", "up")
		term.exec(term.downFile("0015_repairs"), term.downFile("0014_registrations"), term.downFile("0013_notices"), term.downFile("0012_checkpoints"), "drop table inbox_instances", "update inbox_schema set applied = 9")
		term.run("migrate", "up").expect(t, exitFailure, "inbox_actions"+notOurs)
		term.wantSQLError(term.must("migrate", "sql", "--down"), "has not run")
		term.must("migrate", "down", "--yes")
		term.wantRows(0, "true", "inbox_actions")
	})
}

func TestExportKeepsFilesWithoutGuards(t *testing.T) {
	t.Parallel()
	for _, dialect := range []string{"postgres", "mysql", "sqlite"} {
		released := os.DirFS(filepath.Join("../../migrations", dialect))
		for format, files := range map[string]fs.FS{"plain": released, "goose": migrations.Goose(released)} {
			dir := t.TempDir()
			noError(t, os.CopyFS(dir, files))
			o := (&terminal{t: t}).run("migrate", "sql", "--dialect", dialect, "--format", format, "--dir", dir)
			if o.code != exitOK || strings.Contains(o.stdout, "written") || !strings.Contains(o.stderr, "lacks the guard") {
				t.Errorf("%s, %s: %+v", dialect, format, o)
			}
		}
	}
}
