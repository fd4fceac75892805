package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// The statements of one message, their number of set_config calls and the idle timeout are as docs/database.md says.
func TestDocumentedStatements(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(databasePath)
	noError(t, err)
	sent, idleTimeout := traceOneMessage(t)

	pattern := strings.ReplaceAll(regexp.QuoteMeta(string(docStatements.Find(page))), "…", ".*")
	if !regexp.MustCompile("^" + pattern + "$").MatchString(sent) {
		t.Errorf("the store sends\n%swhich does not match\n%s", sent, pattern)
	}
	for _, fact := range []string{
		fmt.Sprintf("contain %d `set_config` calls", strings.Count(sent, "set_config(")),
		"plus 10 s, by default " + strings.TrimSuffix(idleTimeout, "s") + " s",
	} {
		if !strings.Contains(string(page), fact) {
			t.Errorf("%s does not say: %s", databasePath, fact)
		}
	}
}

// traceOneMessage returns the statements of a new message in the page's form, and the idle timeout that its handler sees.
func traceOneMessage(t *testing.T) (sent, idleTimeout string) {
	t.Helper()
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	config, err := pgxpool.ParseConfig(db.URL)
	noError(t, err)
	config.ConnConfig.Tracer = statementTracer{}
	config.ConnConfig.RuntimeParams["search_path"] = db.Schema
	config.ConnConfig.RuntimeParams["idle_in_transaction_session_timeout"] = "20s"
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	noError(t, err)
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	noError(t, err)

	const handlerSQL = "show idle_in_transaction_session_timeout"
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error {
		return tx.QueryRow(ctx, handlerSQL).Scan(&idleTimeout)
	}, &inbox.Config{Logger: testenv.Logger(t)})
	noError(t, err)
	_, err = consumer.Process(t.Context(), &broker.Message{Body: []byte(`{"id":1}`)}) // The first one also checks the tables.
	noError(t, err)
	var trace strings.Builder
	_, err = consumer.Process(context.WithValue(t.Context(), statementTracer{}, &trace), &broker.Message{Body: []byte(`{"id":2}`)})
	noError(t, err)
	return strings.Replace(trace.String(), handlerSQL, "-- the handler's statements", 1), idleTimeout
}

// statementTracer writes each statement as a line to the *strings.Builder that its context has under this key.
type statementTracer struct{}

func (s statementTracer) write(ctx context.Context, sql string) {
	if trace, ok := ctx.Value(s).(*strings.Builder); ok {
		trace.WriteString("    " + strings.Join(strings.Fields(sql), " ") + "\n")
	}
}

func (s statementTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	s.write(ctx, data.SQL)
	return ctx
}

func (s statementTracer) TraceBatchQuery(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	s.write(ctx, data.SQL)
}

func (statementTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (statementTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (statementTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// docs/database.md lists exactly the settings of PostgreSQL that the stores' source changes.
func TestDocumentedSettings(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(databasePath)
	noError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Session settings\n")
	section, _, _ = strings.Cut(section, "\n#")
	documented := submatches("`([a-z_.]+)`", submatches(`(?m)^\|([^|]+)`, section)...)

	var changed []string
	for _, folder := range []string{"inbox/inboxpgx", "inbox/inboxsql", "internal/sqlstore/pgsql", "internal/sqlstore", "internal/sqlstore/dialect/postgres"} {
		files, err := filepath.Glob("../../" + folder + "/*.go")
		noError(t, err)
		for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			source, err := os.ReadFile(file)
			noError(t, err)
			changed = append(changed, submatches(`(?:set_config\('|set local )([a-z_.]+)`, string(source))...)
			if folder == "internal/sqlstore/pgsql" { // It also makes statements from lists of names.
				changed = append(changed, submatches(`"([a-z_]+)"`, submatches(`\[\]string\{(.*)\}`, string(source))...)...)
			}
		}
	}
	changed = slices.DeleteFunc(changed, func(name string) bool { return strings.HasPrefix(name, "ackafter.") })
	slices.Sort(changed)
	if changed = slices.Compact(changed); !slices.Equal(documented, changed) {
		t.Errorf("%s lists\n%q\nand the stores change\n%q", databasePath, documented, changed)
	}
}

// submatches returns the distinct matches of a pattern's group, sorted.
func submatches(pattern string, texts ...string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(strings.Join(texts, "\n"), -1) {
		found = append(found, match[1])
	}
	slices.Sort(found)
	return slices.Compact(found)
}
