package upgrade_test

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
	"github.com/ackafter/ackafter/outbox"
)

// Every release, this tree, and this tree with one more additive migration share
// one database. All start on version 7 tables, keep running through the
// migrations, and start again after them. From version 8 on, those that have an
// outbox relay each other's messages. MySQL starts at version 10, with the releases that have it.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	var all []release
	for dir := range strings.Lines(kit.MustRun(t, "../../tools/checkout-release")) {
		dir = strings.TrimSuffix(dir, "\n")
		all = append(all, buildRelease(t, filepath.Base(dir), dir, nil))
	}
	next := buildRelease(t, "next", "../..", additiveMigration(t))
	next.version++
	all = append(all, buildRelease(t, "this tree", "../..", nil), next)
	sinceThird := slices.DeleteFunc(slices.Clone(all), func(r release) bool { return !r.isThirdOrLater() })

	for _, row := range []struct{ store, driver string }{{"inboxpgx", "pgx"}, {"inboxsql", "pgx"}, {"inboxsql", "sqlite"}, {"inboxsql", "mysql"}} {
		t.Run(row.store+" on "+row.driver, func(t *testing.T) {
			t.Parallel()
			all := all
			if row.driver == "mysql" {
				all = sinceThird
			}
			withOutbox := slices.DeleteFunc(slices.Clone(all), func(r release) bool { return !r.hasOutbox() })
			u := newUpgrade(t, row.store, row.driver)
			for _, r := range all {
				u.wantCommand(r, fmt.Sprintf(`"to": %d`, r.version), "migrate", "up")
				if u.consumers == nil {
					u.wantCommand(next, fmt.Sprintf(`"have": %d`, r.version), "migrate", "status")
					u.consumers = u.start("consume", all)
				}
				if u.outboxes == nil && r.hasOutbox() {
					u.outboxes = u.start("outbox", withOutbox)
				}
				u.deliver()
				u.relay()
			}
			u.wantCount("select count(*) from inbox_next", 0)
			u.wantEqualIDs(sinceThird)

			for _, r := range all { // what an init container runs
				u.wantCommand(r, `"to"`, "migrate", "up")
				u.wantCommand(r, `"current": true`, "migrate", "status")
			}
			u.wantCount("select max(version_id) from "+migrations.GooseTable, migrations.Version+1)
			u.scheduleForLater()
			u.addToOutbox() // These messages wait through the restart.
			u.stop()
			u.changeKey(all)
			u.consumers, u.outboxes = u.start("consume", all), u.start("outbox", withOutbox)
			u.deliver()
			u.relay()

			u.wantCount("select count(*) from inbox_scheduled", 1)

			u.stop()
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
	source, err := os.ReadFile("../../migrations/migrations.go")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"migrations/migrations.go": strings.Replace(string(source), "const Version = ", "const Version = 1 + ", 1)}
	for _, dialect := range []string{"postgres", "sqlite", "mysql"} {
		stem := fmt.Sprintf("migrations/%s/%04d_next", dialect, next)
		files[stem+".up.sql"], files[stem+".down.sql"] = up, down
	}
	return files
}

// release holds the paths of the programs built from one source tree.
type release struct {
	name, command, service string
	version                int // of its tables
}

func (r release) hasOutbox() bool { return r.version >= 8 }

// isThirdOrLater reports whether r runs on MySQL and derives outbox ids.
func (r release) isThirdOrLater() bool { return r.version >= 10 }

// buildRelease builds the module in root, with some files replaced or added.
// Go's build cache serves a later run as long as root is the same path.
func buildRelease(t *testing.T, name, root string, files map[string]string) release {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	steps, globErr := fs.Glob(os.DirFS(root), "migrations/postgres/*.up.sql")
	source, absErr := filepath.Abs("../cmd/upgrade")
	if err := errors.Join(globErr, absErr); err != nil {
		t.Fatal(err)
	}
	r := release{name: name, command: filepath.Join(dir, "ackafter"), service: filepath.Join(dir, "upgrade"), version: len(steps)}
	replace := map[string]string{"cmd/upgrade/main.go": filepath.Join(source, "main.go")}
	if r.hasOutbox() {
		replace["cmd/upgrade/outbox.go"] = filepath.Join(source, "outbox.go")
	}
	if r.isThirdOrLater() {
		replace["cmd/upgrade/ids.go"] = filepath.Join(source, "ids.go")
	}
	for name, content := range files {
		replace[name] = write(strings.ReplaceAll(name, "/", "_"), []byte(content))
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		t.Fatal(err)
	}
	kit.MustRun(t, "go", "-C", root, "build", "-buildvcs=false", "-ldflags=-s -w", "-overlay", write("overlay.json", overlay), "-o", dir, "./cmd/ackafter", "./cmd/upgrade")
	return r
}

// upgrade is one database and the processes that run on it.
type upgrade struct {
	*testing.T
	store, url          string
	db                  *sql.DB
	consumers, outboxes []upgradeProcess
	sent                int // messages to the consumers
	added               int // messages to each lane of the outbox
}

// upgradeProcess is a running cmd/upgrade.
type upgradeProcess struct {
	name   string
	input  io.Writer
	echoes *bufio.Scanner
	stop   func()
}

func newUpgrade(t *testing.T, store, driver string) *upgrade {
	t.Helper()
	path := filepath.Join(t.TempDir(), "inbox.db")
	url, dsn := "sqlite:"+path, inboxsql.SQLiteDSN(path)
	switch driver {
	case "mysql":
		url = mysqltest.Empty(t, mysqltest.Server(t))
		dsn = url
	case "pgx":
		url = servers.Postgres(t)
		dsn = url
	}
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	for _, table := range []string{"effects (message_key text not null)", "published (lane text not null, id text not null, body text not null, arrival text not null)"} {
		if _, err := db.ExecContext(t.Context(), "create table "+table); err != nil {
			t.Fatal(err)
		}
	}
	return &upgrade{T: t, store: store, url: url, db: db}
}

// start starts one process of each release.
func (u *upgrade) start(role string, releases []release) (started []upgradeProcess) {
	u.Helper()
	for _, r := range releases {
		ctx, cancel := context.WithTimeout(u.Context(), 30*time.Minute) // The work grows with each release.
		u.Cleanup(cancel)
		cmd := exec.CommandContext(ctx, r.service, role, u.store, u.url)
		cmd.Stderr = u.Output()
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
			u.Fatal(err)
		}
		name := fmt.Sprintf("%s (%s)", r.name, role)
		stop := sync.OnceFunc(func() {
			if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
				u.Errorf("%s stopped with %v", name, err)
			}
		})
		u.Cleanup(stop)
		started = append(started, upgradeProcess{name, in, bufio.NewScanner(out), stop})
	}
	return started
}

func (u *upgrade) stop() {
	for _, p := range slices.Concat(u.consumers, u.outboxes) {
		p.stop()
	}
}

// tell gives a line to each process in turn, and waits for its echo.
func (u *upgrade) tell(line string, processes ...upgradeProcess) {
	u.Helper()
	for _, p := range processes {
		if _, err := fmt.Fprintln(p.input, line); err != nil || !p.echoes.Scan() {
			u.Fatalf("%s did not echo %s: %v", p.name, line, err)
		}
	}
}

// deliver gives each consumer some new messages, and then all consumers every
// message so far. Each message must have one effect.
func (u *upgrade) deliver() {
	u.Helper()
	const message = `{"id":%d}`
	for range 3 * len(u.consumers) {
		u.tell(fmt.Sprintf(message, u.sent), u.consumers[u.sent%len(u.consumers)])
		u.sent++
	}
	u.wantCount("select count(distinct message_key) from effects", u.sent)
	for id := range u.sent {
		u.tell(fmt.Sprintf(message, id), u.consumers...)
	}
	u.wantCount("select count(*) from effects", u.sent)
	u.wantCount("select count(*) from inbox_parked", 0)
}

var upgradeLanes = []string{"A", "B", "C"}

// addToOutbox lets the releases take turns at adding to each lane. A message's
// body is its place in the lane.
func (u *upgrade) addToOutbox() {
	u.Helper()
	for _, p := range slices.Concat(u.outboxes, u.outboxes) {
		for _, lane := range upgradeLanes {
			u.tell(fmt.Sprint("add ", lane, " ", u.added), p)
		}
		u.added++
	}
}

// scheduleForLater adds a message that no release may publish, and that holds no lane. relay counts the published ones.
func (u *upgrade) scheduleForLater() {
	u.Helper()
	store, err := inboxsql.New(u.db)
	if err != nil {
		u.Fatal(err)
	}
	box, boxErr := outbox.New(store, nil)
	tx, txErr := u.db.BeginTx(u.Context(), nil)
	if err := errors.Join(boxErr, txErr); err != nil {
		u.Fatal(err)
	}
	_, err = box.Schedule(u.Context(), tx, time.Now().Add(24*time.Hour), outbox.Message{Destination: "orders", Key: []byte(upgradeLanes[0])})
	if err := errors.Join(err, tx.Commit()); err != nil {
		u.Fatal(err)
	}
}

// relay lets each release alone relay messages of all, and then all together
// while they add more. Each message must be published once, in its lane's order.
func (u *upgrade) relay() {
	u.Helper()
	if len(u.outboxes) == 0 {
		return
	}
	finish := func(relays ...upgradeProcess) {
		u.Helper()
		kit.Eventually(u.T, time.Minute, "an empty outbox", func() bool { return u.count("select count(*) from inbox_outbox") == 0 })
		u.tell("stop", relays...)
		u.wantCount("select count(*) from published", u.added*len(upgradeLanes))
		u.wantCount("select count(distinct id) from published", u.added*len(upgradeLanes))
		u.wantCount("select count(*) from published where body <> arrival", 0)
	}
	for _, p := range u.outboxes {
		u.addToOutbox()
		// Rows of one key that had different lanes would keep their order only by chance.
		u.wantCount("select count(distinct lane) from inbox_outbox", len(upgradeLanes))
		u.tell("start", p)
		finish(p)
	}
	u.addToOutbox()
	u.tell("start", u.outboxes...)
	u.addToOutbox()
	finish(u.outboxes...)
}

// wantEqualIDs lets each release handle one message, as if a failover had lost the commit before.
func (u *upgrade) wantEqualIDs(releases []release) {
	u.Helper()
	for _, r := range releases {
		kit.MustRun(u.T, r.service, "answer", u.store, u.url)
		u.exec("delete from inbox where consumer = 'answers'")
	}
	u.wantCount("select count(*) from inbox_outbox", len(releases))
	u.wantCount("select count(distinct message_id) from inbox_outbox", 1)
	u.exec("delete from inbox_outbox")
}

func (u *upgrade) exec(statement string) {
	u.Helper()
	if _, err := u.db.ExecContext(u.Context(), statement); err != nil {
		u.Fatalf("%s: %v", statement, err)
	}
}

func (u *upgrade) count(query string) (n int) {
	u.Helper()
	if err := u.db.QueryRowContext(u.Context(), query).Scan(&n); err != nil {
		u.Fatalf("%s: %v", query, err)
	}
	return n
}

func (u *upgrade) wantCount(query string, want int) {
	u.Helper()
	if got := u.count(query); got != want {
		u.Fatalf("%s: got %d, want %d", query, got, want)
	}
}

func (u *upgrade) wantCommand(r release, output string, args ...string) {
	u.Helper()
	if got := kit.MustRun(u.T, r.command, append(args, "--json", "--database", u.url)...); !strings.Contains(got, output) {
		u.Fatalf("ackafter %q of %s printed %s, want %s", args, r.name, got, output)
	}
}
