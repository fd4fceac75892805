package plans_test

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// The limits of one scan of a table. A poll reads up to 100 due lanes, and each row may take some pages of its own.
const (
	mostRows     = 150
	mostPages    = 30
	pagesEachRow = 5
)

// explainAll makes the server send the plan of each statement, with what it has read, as a notice.
const explainAll = "&session_preload_libraries=auto_explain&auto_explain.log_min_duration=0&auto_explain.log_level=notice" +
	"&auto_explain.log_analyze=on&auto_explain.log_buffers=on&auto_explain.log_timing=off&auto_explain.log_format=json"

func openPostgres(t *testing.T, server, client string, check func()) database {
	address := pgtest.Schema(t, server).Address(t)
	admin, err := sql.Open("pgx", address)
	must(t, err)
	t.Cleanup(func() { _ = admin.Close() })
	var notices []string
	d := database{
		admin: admin, analyze: "vacuum (analyze, truncate false)", rounds: 7,
		words:  strings.NewReplacer("PAST", "to_timestamp(n)", "FUTURE", "now() + interval '1 day'", "NEVER", "'infinity'", "BYTES", "bytea"),
		series: func(rows int) string { return fmt.Sprintf("generate_series(1, %d) as n", rows) },
		expensive: func() []string {
			defer func() { notices = nil }()
			return expensivePlans(t, notices)
		},
	}
	for _, table := range growingTables {
		d.exec(t, "alter table "+table+" set (autovacuum_enabled = false)")
	}
	address += explainAll
	client, level, hasLevel := strings.Cut(client, " ")
	if hasLevel {
		address += "&default_transaction_isolation=" + level
	}
	config, err := pgxpool.ParseConfig(address + "&pool_max_conns=1")
	must(t, err)
	config.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { notices = append(notices, n.Message) }
	switch client {
	case "stdlib":
		d.runWorkload = sqlWorkload(t, stdlib.OpenDB(*config.ConnConfig), check)
	case "pq":
		connector, err := pq.NewConnector(address)
		must(t, err)
		noting := pq.ConnectorWithNoticeHandler(connector, func(n *pq.Error) { notices = append(notices, n.Message) })
		d.runWorkload = sqlWorkload(t, sql.OpenDB(noting), check)
	default:
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		must(t, err)
		t.Cleanup(pool.Close)
		s, err := inboxpgx.New(pool)
		must(t, err)
		d.runWorkload = (&workload[pgx.Tx]{T: t, store: s, check: check}).run
	}
	return d
}

func sqlWorkload(t *testing.T, db *sql.DB, check func()) func() {
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(1)
	s, err := inboxsql.New(db)
	must(t, err)
	return (&workload[*sql.Tx]{T: t, store: s, check: check}).run
}

// node is a part of a plan. Its rows are those of one loop, and its pages include those of the nodes below it.
type node struct {
	Type    string  `json:"Node Type"`
	Table   string  `json:"Relation Name"`
	Index   string  `json:"Index Name"`
	Rows    float64 `json:"Actual Rows"`
	Removed float64 `json:"Rows Removed by Filter"`
	Loops   float64 `json:"Actual Loops"`
	Hit     float64 `json:"Shared Hit Blocks"`
	Read    float64 `json:"Shared Read Blocks"`
	Plans   []node  `json:"Plans"`
}

func expensivePlans(t *testing.T, notices []string) (problems []string) {
	if len(notices) == 0 {
		t.Fatal("the server has sent no plan")
	}
	for _, notice := range notices {
		var explained struct {
			Query string          `json:"Query Text"`
			Plan  node            `json:"Plan"`
			JIT   json.RawMessage `json:"JIT"`
		}
		_, text, _ := strings.Cut(notice, "plan:")
		must(t, json.Unmarshal([]byte(text), &explained))
		found := explained.Plan.expensiveScans()
		if explained.JIT != nil {
			found = append(found, "the server compiles the plan")
		}
		if len(found) > 0 {
			problems = append(problems, fmt.Sprintf("%s: %s", strings.Join(found, "; "), strings.Join(strings.Fields(explained.Query), " ")))
		}
	}
	return problems
}

func (n *node) expensiveScans() (found []string) {
	pages := n.Hit + n.Read
	for i := range n.Plans {
		below := &n.Plans[i]
		found = append(found, below.expensiveScans()...)
		if below.Type != "Bitmap Index Scan" {
			pages -= below.Hit + below.Read
		}
	}
	pages /= max(n.Loops, 1)
	rows := n.Rows + n.Removed
	scansGrownTable := strings.HasSuffix(n.Type, "Scan") && slices.Contains(growingTables, n.Table)
	readsTooMuch := rows > mostRows || pages > mostPages+pagesEachRow*rows
	if scansGrownTable && readsTooMuch {
		found = append(found, fmt.Sprintf("%s of %s %s reads %.0f rows and %.0f pages", n.Type, n.Table, n.Index, rows, pages))
	}
	return found
}
