package integration_test

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
)

// Three releases share one database: the first release, this tree, and this tree
// with one more additive migration. All three start on version 7 tables, keep
// running through the migrations, and start again after them.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	released := t.TempDir()
	mustRun(t, "../tools/checkout-release", released)
	first, current, next := buildRelease(t, released, nil), buildRelease(t, "..", nil), buildRelease(t, "..", additiveMigration(t))

	for _, row := range []struct{ store, driver string }{{"inboxpgx", "pgx"}, {"inboxsql", "pgx"}, {"inboxsql", "sqlite"}} {
		t.Run(row.store+" on "+row.driver, func(t *testing.T) {
			t.Parallel()
			u := newUpgrade(t, row.store, row.driver)
			u.wantCommand(first, `"to": 7`, "migrate", "up")
			u.wantCommand(next, `"have": 7`, "migrate", "status")
			u.restart(first, current, next)
			u.deliver()

			u.wantCommand(current, fmt.Sprintf(`"to": %d`, migrations.Version), "migrate", "up")
			u.deliver()
			u.wantCommand(next, fmt.Sprintf(`"to": %d`, migrations.Version+1), "migrate", "up")
			u.wantCount("select count(*) from inbox_next", 0)
			u.deliver()

			for _, r := range []release{first, current, next} { // what an init container runs
				u.wantCommand(r, `"to"`, "migrate", "up")
				u.wantCommand(r, `"current": true`, "migrate", "status")
			}
			u.wantCount("select max(version_id) from "+migrations.GooseTable, migrations.Version+1)
			u.restart(first, current, next)
			u.deliver()

			u.restart()
			u.wantCommand(next, fmt.Sprintf(`"keys": %d`, u.sent), "migrate", "down", "--yes")
		})
	}
}

// additiveMigration returns the source files that add a migration in the way
// that CONTRIBUTING.md describes.
func additiveMigration(t *testing.T) map[string]string {
	t.Helper()
	const next = migrations.Version + 1
	up := fmt.Sprintf("create table inbox_next (id integer primary key); update inbox_schema set applied = %d;", next)
	down := fmt.Sprintf("drop table inbox_next; update inbox_schema set applied = %d;", migrations.Version)
	source, err := os.ReadFile("../migrations/migrations.go")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"migrations/migrations.go": strings.Replace(string(source), "const Version = ", "const Version = 1 + ", 1)}
	for _, dialect := range []string{"postgres", "sqlite"} {
		stem := fmt.Sprintf("migrations/%s/%04d_next", dialect, next)
		files[stem+".up.sql"], files[stem+".down.sql"] = up, down
	}
	return files
}

// release holds the paths of the programs built from one source tree.
type release struct{ command, consumer string }

// buildRelease builds the module in root, with some files replaced or added.
func buildRelease(t *testing.T, root string, files map[string]string) release {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	consumer, err := filepath.Abs("cmd/upgrade/main.go")
	if err != nil {
		t.Fatal(err)
	}
	replace := map[string]string{"cmd/upgrade/main.go": consumer}
	for name, content := range files {
		replace[name] = write(strings.ReplaceAll(name, "/", "_"), []byte(content))
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		t.Fatal(err)
	}
	mustRun(t, "go", "-C", root, "build", "-ldflags=-s -w", "-overlay", write("overlay.json", overlay), "-o", dir, "./cmd/ackafter", "./cmd/upgrade")
	return release{filepath.Join(dir, "ackafter"), filepath.Join(dir, "upgrade")}
}

// upgrade is one database and the consumers that run on it.
type upgrade struct {
	*testing.T
	store, url string
	db         *sql.DB
	consumers  []upgradeConsumer
	sent       int
}

type upgradeConsumer struct {
	messages io.Writer
	acks     *bufio.Scanner
	stop     func()
}

func newUpgrade(t *testing.T, store, driver string) *upgrade {
	t.Helper()
	path := filepath.Join(t.TempDir(), "inbox.db")
	url, dsn := "sqlite:"+path, inboxsql.SQLiteDSN(path)
	if driver == "pgx" {
		url = servers.Postgres(t)
		dsn = url
	}
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	if _, err := db.ExecContext(t.Context(), "create table effects (key text not null)"); err != nil {
		t.Fatal(err)
	}
	return &upgrade{T: t, store: store, url: url, db: db}
}

// restart stops the running consumers and starts one of each release.
func (u *upgrade) restart(releases ...release) {
	u.Helper()
	for _, c := range u.consumers {
		c.stop()
	}
	u.consumers = nil
	for i, r := range releases {
		ctx, cancel := context.WithTimeout(u.Context(), 5*time.Minute)
		u.Cleanup(cancel)
		cmd := exec.CommandContext(ctx, r.consumer, u.store, u.url)
		cmd.Stderr = u.Output()
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
			u.Fatal(err)
		}
		stop := sync.OnceFunc(func() {
			if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
				u.Errorf("consumer %d stopped with %v", i, err)
			}
		})
		u.Cleanup(stop)
		u.consumers = append(u.consumers, upgradeConsumer{in, bufio.NewScanner(out), stop})
	}
}

// deliver gives each consumer some new messages, and then all consumers every
// message so far. Each message must have one effect.
func (u *upgrade) deliver() {
	u.Helper()
	send := func(consumer, id int) {
		c := u.consumers[consumer]
		if _, err := fmt.Fprintf(c.messages, "{\"id\":%d}\n", id); err != nil || !c.acks.Scan() {
			u.Fatalf("consumer %d did not ack message %d: %v", consumer, id, err)
		}
	}
	for range 3 * len(u.consumers) {
		send(u.sent%len(u.consumers), u.sent)
		u.sent++
	}
	u.wantCount("select count(distinct key) from effects", u.sent)
	for id := range u.sent {
		for consumer := range u.consumers {
			send(consumer, id)
		}
	}
	u.wantCount("select count(*) from effects", u.sent)
	u.wantCount("select count(*) from inbox_parked", 0)
}

func (u *upgrade) wantCount(query string, want int) {
	u.Helper()
	var got int
	if err := u.db.QueryRowContext(u.Context(), query).Scan(&got); err != nil || got != want {
		u.Fatalf("%s: got %d, %v; want %d", query, got, err, want)
	}
}

func (u *upgrade) wantCommand(r release, output string, args ...string) {
	u.Helper()
	if got := mustRun(u.T, r.command, append(args, "--json", "--database", u.url)...); !strings.Contains(got, output) {
		u.Fatalf("ackafter %q printed %s, want %s", args, got, output)
	}
}
