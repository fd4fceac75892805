package repository_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const module = "github.com/ackafter/ackafter"

// A boundary says what some packages of this module may reach, directly or
// through others. Packages are given below the module: "inbox", or "inbox/..."
// for it and all below.
type boundary struct {
	of   []string // whom it binds
	only []string // the packages of this module that they may reach, besides each other
	why  string
}

// These are the packages that a key function, a store and the loop link.
var (
	keyLayer    = []string{"broker", "keyfunc", "internal/primitives", "internal/text/...", "internal/sourcelink/..."}
	driverLayer = slices.Concat(keyLayer, []string{
		"internal/bodybuffer", "internal/cadence", "internal/column", "internal/connbudget", "internal/driver", "internal/handling", "internal/health/...", "internal/intake", "internal/loop/...",
		"internal/process", "internal/registration", "internal/retry", "internal/signin", "internal/schema/tables", "internal/sqlstate",
		"internal/tracing",
	})
	storeLayer = slices.Concat(driverLayer, []string{"internal/schema/...", "internal/sqlstore/...", "migrations"})
	inboxLayer = slices.Concat(driverLayer, []string{"inbox", "fingerprint", "internal/eventlist", "internal/failover", "internal/webhookfingerprint"})
	adminLayer = slices.Concat(inboxLayer, storeLayer, []string{"pipeline/...", "internal/cron", "internal/operations"})
	appLayer   = slices.Concat(adminLayer, []string{"inbox/inboxadmin", "inbox/inboxui", "inbox/inboxotel", "idempotency", "outbox", "webhook", "eventtime", "internal/adapter", "internal/applink", "internal/relaylink"})
)

// boundaries hold the rules broker <- keyfunc <- driver <- {inbox, stores} and broker <- adapters.
// The first one that matches a package applies.
var boundaries = []boundary{
	{[]string{"."}, appLayer, "an App links no store, database driver or broker"},
	{[]string{"apptest/apptestpgx"}, slices.Concat(storeLayer, []string{"inbox/inboxpgx", "internal/testschema"}), "it only makes a database"},
	{[]string{"apptest", "internal/applink"}, slices.Concat(appLayer, []string{".", "inbox/inboxsql", "internal/testschema"}), "whoever tests an App chooses the database driver, and needs no broker"},
	{[]string{"broker/memory"}, []string{"broker", "internal/intake"}, "it stands in for an adapter"},
	{[]string{"broker/..."}, nil, "the seam: what it needs, every adapter and every user needs"},
	{[]string{"keyfunc/...", "fingerprint/...", "eventtime/..."}, keyLayer, "a key is made of a message and of nothing else"},
	{testHarnesses, slices.Concat(inboxLayer, storeLayer, []string{"broker/...", "inbox/...", "internal/driver/drivertest"}), "test helpers link no broker's client"},
	{[]string{"inbox/inboxtest/...", "internal/driver/drivertest"}, slices.Concat(inboxLayer, []string{"broker/..."}), "whoever tests a store or a handler chooses the database"},
	{[]string{"inbox/inboxpgx/..."}, storeLayer, "one store does not link another, nor the loop or a broker"},
	{[]string{"inbox/inboxsql/..."}, storeLayer, "one store does not link another, nor the loop or a broker"},
	{[]string{"internal/sqlstore/...", "internal/schema/migrate"}, storeLayer, "both stores use them, so they link neither"},
	{[]string{"internal/webhookfingerprint"}, slices.Concat(keyLayer, []string{"fingerprint"}), "its rules depend only on the message"},
	{[]string{"internal/tracing"}, []string{"broker"}, "it stands in for OpenTelemetry in the packages that must not link that"},
	{[]string{"internal/handling"}, []string{"broker"}, "the loop, the middleware, the outbox and the publishers share it"},
	{
		[]string{"internal/driver", "internal/loop/...", "internal/failover", "internal/health/...", "internal/eventlist", "internal/registration"},
		driverLayer, "the store's interface and the background jobs do not know the loop",
	},
	{[]string{"inbox"}, inboxLayer, "the loop drives any source into any store and knows none of them"},
	{[]string{"inbox/inboxadmin", "internal/operations"}, adminLayer, "a program that embeds it chooses the store"},
	{[]string{"inbox/inboxui"}, slices.Concat(adminLayer, []string{"inbox/inboxadmin"}), "the dashboard presents inboxadmin and knows no store"},
	{[]string{"inbox/inboxotel/..."}, inboxLayer, "telemetry knows no store and no broker's client"},
	{[]string{"pipeline/..."}, inboxLayer, "whoever writes a pipeline chooses the database and the broker"},
	{[]string{"outbox/..."}, slices.Concat(inboxLayer, []string{"internal/adapter", "internal/relaylink"}), "whoever publishes chooses the database and the brokers"},
	{[]string{"idempotency/..."}, inboxLayer, "a service chooses its database, and a client needs none"},
	{[]string{"webhook/..."}, slices.Concat(inboxLayer, []string{"eventtime"}), "webhooks go into any store"},
	{[]string{"migrations/..."}, []string{"internal/schema/ownership"}, "plain SQL for any tool"},
	{sourceLayer, nil, "the sources share them, and know neither the inbox nor one another"},
	{[]string{"internal/kafka/..."}, sourceLayer, "both Kafka sources share them"},
	{[]string{"internal/relaylink"}, driverLayer, "App and the outbox share it"},
	{[]string{"internal/cron"}, driverLayer, "App and the operators' tools share it"},
	{[]string{"internal/column", "internal/connbudget"}, []string{"broker", "internal/primitives"}, "the loop and the stores share them"},
	{[]string{"internal/..."}, nil, "shared helpers know no broker"},
	{[]string{"kafka/..."}, slices.Concat(sourceLayer, []string{"internal/kafka/..."}), adapterRule},
	{[]string{"rabbitmq/..."}, adapterLayer, adapterRule},
	{[]string{"sqs/..."}, adapterLayer, adapterRule},
}

// These are the packages that the broker adapters link.
var (
	sourceLayer  = []string{"broker", "internal/adapter", "internal/intake", "internal/primitives", "internal/retry", "internal/sourcelink/...", "internal/sqsmessage", "internal/text/..."}
	adapterLayer = slices.Concat(sourceLayer, []string{"internal/handling"})
)

const adapterRule = "an adapter never links the inbox or another adapter"

// A license says which packages of this module may link packages of others. A
// package of another module that none names may be linked by nobody but cmd and
// examples.
type license struct {
	foreign []string // path prefixes
	to      []string
	why     string
}

var licenses = []license{
	{
		foreign: []string{"github.com/segmentio/kafka-go", "github.com/klauspost/compress", "github.com/pierrec/lz4", "github.com/xdg-go"},
		to:      []string{"kafka/...", "internal/kafka/...", "internal/testutil/kafkatest"},
		why:     "the Kafka client and what it needs",
	},
	{
		foreign: []string{"github.com/rabbitmq/amqp091-go"},
		to:      []string{"rabbitmq/..."},
		why:     "the RabbitMQ client",
	},
	{
		foreign: []string{"github.com/aws/aws-sdk-go-v2", "github.com/aws/smithy-go"},
		to:      []string{"sqs/..."},
		why:     "the SQS client and what it needs",
	},
	{
		foreign: []string{"github.com/jackc/"},
		to:      append([]string{"inbox/inboxpgx/...", "apptest/apptestpgx"}, testHarnesses...),
		why:     "the PostgreSQL driver and what it needs; inboxsql leaves the driver to the user",
	},
	{
		foreign: []string{"github.com/go-sql-driver/mysql", "filippo.io/edwards25519"},
		to:      testHarnesses,
		why:     "the MySQL driver and what it needs; inboxsql leaves the driver to the user",
	},
	{
		foreign: []string{"go.opentelemetry.io/otel/sdk", "go.opentelemetry.io/otel/exporters"},
		to:      unbound,
		why:     "what becomes of metrics and spans is the program's choice",
	},
	{
		foreign: []string{"go.opentelemetry.io/", "github.com/go-logr/", "github.com/cespare/xxhash"},
		to:      []string{".", "apptest", "inbox/inboxotel/..."},
		why:     "the API of OpenTelemetry and what it needs; who does not use it links none of it",
	},
	{
		foreign: []string{"golang.org/x/sync/semaphore"},
		to:      []string{".", "apptest/...", "inbox/...", "idempotency/...", "outbox/...", "pipeline/...", "webhook/...", "internal/...", "kafka/...", "rabbitmq/..."},
		why:     "locks whose wait a context can end; it needs only the standard library",
	},
	{
		foreign: []string{"github.com/netresearch/go-cron"},
		to:      []string{".", "apptest", "inbox/inboxadmin", "inbox/inboxui", "internal/cron", "internal/operations"},
		why:     "the parser of a schedule's expression; it needs only the standard library",
	},
	{
		foreign: []string{"golang.org/x/time/rate"},
		to:      append([]string{".", "apptest/...", "inbox/...", "idempotency/...", "outbox/...", "pipeline/...", "webhook/...", "internal/..."}, testHarnesses...),
		why:     "the loop's rate limit; it needs only the standard library",
	},
	{
		foreign: []string{"golang.org/x/text", "golang.org/x/sync"},
		to:      append([]string{"kafka/...", "inbox/inboxpgx/...", "apptest/apptestpgx"}, testHarnesses...),
		why:     "needed by both clients",
	},
}

// unbound packages may link everything. Those in internal belong to the command.
var unbound = []string{"cmd/...", "examples/...", "internal/cli/...", "internal/replay/..."}

// testKits are made for tests and may link package testing; a program that
// links it carries its flags.
var testKits = append([]string{"apptest/...", "internal/testschema", "broker/brokertest/...", "inbox/inboxtest/...", "internal/driver/drivertest", "internal/testutil/kafkatest"}, testHarnesses...)

// testHarnesses are packages that only tests of this module import.
var testHarnesses = []string{"internal/testutil/blankstore", "internal/testutil/cutproxy", "internal/testutil/farnet", "internal/testutil/mysqltest", "internal/testutil/parkrace", "internal/testutil/patient", "internal/testutil/pgtest", "internal/testutil/runnertest", "internal/testutil/sourcetest", "internal/testutil/testenv", "internal/testutil/pgxharness", "internal/testutil/windowcases"}

// mustExist are packages without which the boundaries above guard nothing.
var mustExist = []string{"broker", "broker/memory", "broker/brokertest", "keyfunc", "inbox", "internal/driver", "inbox/inboxpgx", "inbox/inboxsql", "inbox/inboxtest", "inbox/inboxadmin", "inbox/inboxotel", "outbox", "pipeline", "idempotency", "kafka", "rabbitmq", "sqs", "internal/retry", "internal/adapter", "internal/handling", "webhook", "migrations"}

// dependencies maps every package to all that it links, itself excluded.
type dependencies map[string][]string

func TestDependencyRule(t *testing.T) {
	t.Parallel()
	graph := listDependencies(t)
	for _, name := range mustExist {
		if _, ok := graph[module+"/"+name]; !ok {
			t.Errorf("package %s does not exist: its boundary guards nothing", name)
		}
	}
	for _, violation := range violations(graph) {
		t.Error(violation)
	}
}

// go get raises a user's versions to every requirement of go.mod, so none may be for tests alone.
func TestGoModHasNoTestDependencies(t *testing.T) {
	t.Parallel()
	text, err := readFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	linked := slices.Concat(slices.Collect(maps.Values(listDependencies(t)))...)
	direct := regexp.MustCompile(`(?m)^\t(\S+) v\S+$`).FindAllStringSubmatch(string(text), -1)
	if len(direct) == 0 {
		t.Fatal("go.mod has no direct requirements")
	}
	for _, line := range direct {
		if !slices.ContainsFunc(linked, func(path string) bool { return strings.HasPrefix(path+"/", line[1]+"/") }) {
			t.Errorf("only tests use %s: move them to integration_test or recipes", line[1])
		}
	}
}

// The tests of the Kafka adapter that need a broker are in integration_test. With a later kafka-go
// there, nothing would run the version that users get.
func TestKafkaGoIsTestedAtTheRequiredVersion(t *testing.T) {
	t.Parallel()
	requirement := regexp.MustCompile(`(?m)^\tgithub\.com/segmentio/kafka-go (v\S+)`)
	version := func(file string) string {
		text, err := readFile(file)
		if err != nil {
			t.Fatal(err)
		}
		match := requirement.FindSubmatch(text)
		if match == nil {
			t.Fatalf("%s does not require kafka-go", file)
		}
		return string(match[1])
	}
	if _, err := fs.Stat(checkout, "integration_test"); errors.Is(err, fs.ErrNotExist) {
		t.Skip("the published module does not contain integration_test")
	}
	if required, tested := version("go.mod"), version("integration_test/go.mod"); required != tested {
		t.Errorf("go.mod requires kafka-go %s, but integration_test/go.mod %s", required, tested)
	}
}

// The check itself: one graph that is fine, and one broken link for each rule.
func TestDependencyRuleNoticesViolations(t *testing.T) {
	t.Parallel()
	fine := dependencies{
		"broker":              {"context", "fmt"},
		"broker/memory":       {module + "/broker", "sync"},
		"broker/brokertest":   {module + "/broker", "testing"},
		"keyfunc":             {module + "/broker", "encoding/json"},
		"internal/loop/lanes": {module + "/broker"},
		"inbox":               {module + "/broker", module + "/keyfunc", module + "/internal/loop/lanes"},
		"inbox/inboxtest":     {module + "/broker/memory", module + "/inbox", "testing"},
		"inbox/inboxpgx":      {module + "/internal/driver", "github.com/jackc/pgx/v5", "golang.org/x/sync/semaphore"},
		"inbox/inboxsql":      {module + "/internal/driver", module + "/migrations", "database/sql"},
		"kafka":               {module + "/broker", module + "/internal/kafka/wire", "github.com/segmentio/kafka-go/protocol"},
		"rabbitmq":            {module + "/broker", "github.com/rabbitmq/amqp091-go"},
		"sqs":                 {module + "/broker", "github.com/aws/aws-sdk-go-v2/service/sqs", "github.com/aws/smithy-go"},
		"inbox/inboxotel":     {module + "/inbox", "go.opentelemetry.io/otel/metric", "go.opentelemetry.io/auto/sdk", "github.com/go-logr/logr"},
		"pipeline":            {module + "/inbox", module + "/keyfunc"},
		"idempotency":         {module + "/inbox", module + "/fingerprint", "net/http"},
		"migrations":          {"embed"},
		"cmd/ackafter":        {module + "/kafka", module + "/inbox/inboxpgx", "github.com/spf13/cobra"},
		"examples/quickstart": {module + "/inbox", module + "/broker/memory", "modernc.org/sqlite"},
	}
	for name := range maps.Clone(fine) {
		fine[module+"/"+name] = fine[name]
		delete(fine, name)
	}
	if got := violations(fine); len(got) > 0 {
		t.Errorf("violations in a graph without one: %q", got)
	}
	for _, row := range []struct{ from, to, reason string }{
		{"broker", module + "/inbox", "the seam"},
		{"broker/memory", "github.com/segmentio/kafka-go", "the Kafka client"},
		{"broker", "testing", "its flags"},
		{"keyfunc", module + "/inbox", "made of a message"},
		{"keyfunc", module + "/broker/memory", "made of a message"},
		{"inbox", module + "/kafka", "knows none of them"},
		{"inbox", module + "/inbox/inboxpgx", "knows none of them"},
		{"inbox", "github.com/jackc/pgx/v5", "the PostgreSQL driver"},
		{"inbox", "golang.org/x/sync/errgroup", "needed by both clients"},
		{"internal/loop/lanes", "github.com/sourcegraph/conc", "no license"},
		{"internal/loop/job", module + "/inbox", "do not know the loop"},
		{"inbox/inboxsql", module + "/inbox", "nor the loop"},
		{"inbox", "go.opentelemetry.io/otel/trace", "links none of it"},
		{"inbox/inboxpgx", module + "/inbox/inboxotel", "one store"},
		{"inbox/inboxotel", "go.opentelemetry.io/otel/sdk/metric", "the program's choice"},
		{"inbox/inboxadmin", module + "/inbox/inboxpgx", "chooses the store"},
		{"inbox/inboxadmin", "github.com/spf13/cobra", "no license"},
		{"inbox/inboxotel", module + "/inbox/inboxpgx", "knows no store"},
		{"inbox/inboxotel", module + "/kafka", "knows no store and no broker's client"},
		{"kafka", "go.opentelemetry.io/otel", "links none of it"},
		{"idempotency", module + "/inbox/inboxsql", "a client needs none"},
		{"inbox/inboxtest", module + "/inbox/inboxsql", "chooses the database"},
		{"inbox/inboxpgx", module + "/inbox/inboxsql", "one store"},
		{"inbox/inboxsql", "github.com/jackc/pgx/v5/pgconn", "leaves the driver"},
		{"inbox/inboxsql", "modernc.org/sqlite", "no license"},
		{"inbox/inboxpgx", module + "/internal/testutil/pgtest", "made for tests"},
		{"kafka", module + "/inbox", "never"},
		{"kafka", "github.com/twmb/franz-go/pkg/kgo", "no license"},
		{"kafka", module + "/rabbitmq", "never"},
		{"kafka", "github.com/rabbitmq/amqp091-go", "the RabbitMQ client"},
		{"rabbitmq", "github.com/segmentio/kafka-go", "the Kafka client"},
		{"sqs", module + "/kafka", "never"},
		{"kafka", "github.com/aws/aws-sdk-go-v2/aws", "the SQS client"},
		{"pipeline", module + "/inbox/inboxpgx", "chooses the database"},
		{"migrations", "github.com/pressly/goose/v3", "no license"},
		{"webhook", module + "/inbox/inboxpgx", "any store"},
		{"newcomer", module + "/inbox", "no boundary"},
	} {
		broken := maps.Clone(fine)
		from := module + "/" + row.from
		broken[from] = append(slices.Clone(broken[from]), row.to)
		got := violations(broken)
		if len(got) != 1 || !strings.Contains(got[0], row.from) || !strings.Contains(got[0], row.to) || !strings.Contains(got[0], row.reason) {
			t.Errorf("%s -> %s: violations %q, want one that names both and %q", row.from, row.to, got, row.reason)
		}
	}
}

// violations returns every link that breaks a boundary, a license or the rule
// on test kits, with the reason, in order.
func violations(graph dependencies) []string {
	var found []string
	for from, links := range graph {
		name, ours := strings.CutPrefix(from, module+"/")
		if from == module {
			name, ours = ".", true
		}
		if !ours || within(name, unbound) {
			continue
		}
		i := slices.IndexFunc(boundaries, func(b boundary) bool { return within(name, b.of) })
		if i < 0 {
			found = append(found, fmt.Sprintf("%s -> %s: no boundary names %s: give it one", name, strings.Join(links, ", "), name))
			continue
		}
		for _, to := range links {
			if why := forbidden(name, to, boundaries[i]); why != "" {
				found = append(found, fmt.Sprintf("%s -> %s: %s", name, to, why))
			}
		}
	}
	slices.Sort(found)
	return found
}

// forbidden returns why the package called name must not link to, or "".
func forbidden(name, to string, bound boundary) string {
	if to == module {
		to += "/."
	}
	if target, ours := strings.CutPrefix(to, module+"/"); ours {
		if within(target, testHarnesses) && !within(name, testHarnesses) {
			return "made for tests, only they may import it"
		}
		if within(target, bound.of) || within(target, bound.only) {
			return ""
		}
		return bound.why
	}
	if to == "testing" && !within(name, testKits) {
		return "package testing brings its flags into the user's program"
	}
	if first, _, _ := strings.Cut(to, "/"); !strings.Contains(first, ".") {
		return "" // the standard library
	}
	for _, l := range licenses {
		if slices.ContainsFunc(l.foreign, func(prefix string) bool { return strings.HasPrefix(to, prefix) }) {
			if within(name, l.to) {
				return ""
			}
			return fmt.Sprintf("only for %s: %s", strings.Join(l.to, ", "), l.why)
		}
	}
	return "no license names this dependency"
}

// within says whether one of the patterns matches the name.
func within(name string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		top, below := strings.CutSuffix(pattern, "/...")
		return name == top || below && strings.HasPrefix(name, top+"/")
	})
}

// listDependencies asks the go command, which knows build constraints, what
// every package of this module links; tests are left out.
func listDependencies(t *testing.T) dependencies {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, "go", "list", "-json=ImportPath,Deps", "./...")
	command.Dir = root
	var messages strings.Builder
	command.Stderr = &messages
	out, err := command.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, messages.String())
	}
	graph := dependencies{}
	for decoder := json.NewDecoder(strings.NewReader(string(out))); ; {
		var listed struct {
			ImportPath string
			Deps       []string
		}
		if err := decoder.Decode(&listed); errors.Is(err, io.EOF) {
			return graph
		} else if err != nil {
			t.Fatalf("go list: %v", err)
		}
		graph[listed.ImportPath] = slices.DeleteFunc(listed.Deps, vendored)
	}
}

// vendored tells the copies that the standard library keeps of other packages.
func vendored(path string) bool { return strings.HasPrefix(path, "vendor/") }
