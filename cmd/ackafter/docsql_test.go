package main

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/migrations"
)

// The SQL that docs/operations.md and deploying.md show outside Go code. Each has a test below.
var (
	docGrants  = regexp.MustCompile(`(?m)^    grant [^;]+;`)
	docIndex   = regexp.MustCompile("create index [^`]+")
	docOffsets = regexp.MustCompile(`(?s)    select regexp_replace.*?;\n`)
)

func documentedSQL(t *testing.T, pattern *regexp.Regexp) string {
	t.Helper()
	var found []string
	for _, path := range []string{operationsPath, deployingPath} {
		document, err := os.ReadFile(path)
		noError(t, err)
		found = append(found, pattern.FindAllString(string(document), -1)...)
	}
	if len(found) == 0 {
		t.Fatalf("the documents have no %s", pattern)
	}
	return strings.Join(found, "\n")
}

// SQL in Go code is covered by testenv.RequireDocCode.
func TestDocumentsHaveNoOtherSQL(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../docs/*.md")
	noError(t, err)
	goCode := regexp.MustCompile("(?s)```go\n.*?```")
	statement := regexp.MustCompile("(?im)```sql|(^ {4,}|`)(select [^`\n]*\\bfrom |insert into |update \\S+ (as \\S+ )?set |delete from |" +
		"grant \\S.* on |(create|alter|drop) (table|index) \\S).*")
	for _, page := range append(pages, "../../README.md") {
		text, err := os.ReadFile(page)
		noError(t, err)
		text = goCode.ReplaceAll(text, nil)
		if page == operationsPath || page == deployingPath {
			for _, tested := range []*regexp.Regexp{docGrants, docIndex, docOffsets} {
				text = tested.ReplaceAll(text, nil)
			}
		}
		if found := statement.Find(text); found != nil {
			t.Errorf("%s has SQL that no test runs: %s", page, found)
		}
	}
}

func TestDocumentedGrants(t *testing.T) {
	t.Parallel()
	owner := onPostgres(t)
	owner.must("migrate", "up")
	role := fmt.Sprintf("cli_%x", rand.Uint64())
	owner.exec(fmt.Sprintf(`create role %[1]s login; grant usage on schema "%[2]s" to %[1]s`, role, owner.schema))
	defer owner.exec("drop owned by " + role + "; drop role " + role)
	owner.exec(strings.ReplaceAll(documentedSQL(t, docGrants), " to app;", " to "+role+";"))
	address, err := url.Parse(owner.url)
	noError(t, err)
	address.User = url.User(role)
	term := &terminal{t: t, url: address.String(), schema: owner.schema}

	term.run("check", "--json").lacks(t, "privileges", "denied")
	term.insertConsumerRows()
	term.confirmed("forget --undo 77 --consumer billing --tenant acme").expect(t, exitOK, "1 key", "2 unpublished outbox messages")
	term.confirmed(renameBilling+" --stopped").expect(t, exitFailure, "inbox_horizons", "42501")
	owner.exec("grant delete on inbox_horizons to " + role)
	term.confirmed(renameBilling+" --stopped").expect(t, exitOK, "1 key")
	charges := term.service("charges")
	charges.expect(inbox.FirstAttempt, "77", "acme")
	charges.expect(inbox.Replay, "77", "globex")
}

func TestDocumentedIndex(t *testing.T) {
	t.Parallel()
	// It has its own database, because CONCURRENTLY waits for the transactions of all other schemas.
	term := &terminal{t: t, url: pgtest.EmptyDatabase(t, pgtest.URL(t, pgtest.Postgres)).URL, schema: "public"}
	files, err := fs.Glob(migrations.Postgres(), "000[123]_*.up.sql")
	noError(t, err)
	for _, file := range files {
		script, err := fs.ReadFile(migrations.Postgres(), file)
		noError(t, err)
		term.exec(string(script))
	}
	for _, tenant := range []string{"acme", "globex"} {
		term.insertKey(keyRow{tenant: tenant, consumer: "billing", key: "77", expires: pinned})
	}
	term.exec(documentedSQL(t, docIndex))
	term.run("migrate", "up").expect(t, exitOK, "from version 3")
	term.wantRows(1, "schemaname = current_schema() and tablename = 'inbox' and indexdef like '%expires_at%'", "pg_indexes")
	term.wantRows(2, "true", "inbox")
}

// A partition's offset covers all of its tenants, and no other consumer.
func TestDocumentedOffsets(t *testing.T) {
	t.Parallel()
	term := onPostgres(t)
	term.must("migrate", "up")
	later := time.Now().Add(24 * time.Hour)
	for _, row := range []keyRow{
		{tenant: "acme", key: "1", source: "kafka:orders/0", position: at(100), expires: later},
		{tenant: "globex", key: "1", source: "kafka:orders/0", position: at(50_000), expires: later},
		{tenant: "acme", key: "2", source: "kafka:orders/1", position: at(100), expires: pinned},
		{tenant: "globex", key: "2", source: "kafka:orders/1", position: at(700)},
		{tenant: "acme", key: "3", source: "kafka:orders/1", position: at(900), expires: later},
		{tenant: "acme", key: "4", source: "sqs:orders"},
	} {
		row.consumer = "billing"
		term.insertKey(row)
	}
	term.insertKey(keyRow{tenant: "acme", consumer: "mailer", key: "1", source: "kafka:orders/0", position: at(90_000)})
	term.insertParked(parkedRow{id: 1, tenant: "acme", consumer: "billing", key: "5", state: "dead", source: "kafka:orders/0", position: at(51_000)})
	rows, err := term.fixtures.QueryContext(t.Context(), documentedSQL(t, docOffsets))
	noError(t, err)
	defer func() { _ = rows.Close() }()
	var lines []string
	for rows.Next() {
		var line string
		noError(t, rows.Scan(&line))
		lines = append(lines, line)
	}
	noError(t, rows.Err())
	slices.Sort(lines)
	if want := []string{"orders,0,41000", "orders,1,700"}; !slices.Equal(lines, want) {
		t.Errorf("offsets %q, want %q", lines, want)
	}
}
