package shop_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const (
	alertRules = "../../examples/prometheus/alerts.yml"
	// alertSpeed divides Prometheus's durations. The shop keeps its own.
	alertSpeed = 30
)

func TestAlertRules(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	promtool := testenv.Program(t, "promtool")
	kit.MustRun(t, promtool, "check", "rules", alertRules)
	kit.MustRun(t, promtool, "test", "rules", "../../examples/prometheus/alerts_test.yml")

	rules := string(kit.OrFatal(os.ReadFile(alertRules))(t))
	manual := strings.ToLower(string(kit.OrFatal(os.ReadFile("../../docs/operations.md"))(t)))
	links := regexp.MustCompile(`operations\.md#(.+)`).FindAllStringSubmatch(rules, -1)
	if n := strings.Count(rules, "- alert:"); len(links) != n {
		t.Errorf("%d rules have %d links", n, len(links))
	}
	for _, link := range links {
		if !strings.Contains(manual, "## "+strings.ReplaceAll(link[1], "-", " ")+"\n") {
			t.Errorf("there is no section %s", link[0])
		}
	}
}

// monitored is a shop that a Prometheus watches with the shipped rules.
type monitored struct {
	*shop
	prometheus string // its host and port
}

func TestAlerts(t *testing.T) { //nolint:paralleltest // Beside other tests, a slow scrape would look like minutes of silence.
	testenv.FullOnly(t)
	program, command := kit.Build(t, "examples/shop"), kit.Build(t, "cmd/ackafter")
	var running sync.WaitGroup                              // They mostly wait, so -parallel must not limit them.
	for name, trouble := range map[string]func(*monitored){ //nolint:paralleltest // Goroutines run them all at once.
		"a lost broker and a stalled outbox":                     (*monitored).lostBroker,
		"a lost database, then a crash":                          (*monitored).lostDatabase,
		"the first dead letter, then failing and stuck handlers": (*monitored).badHandlers,
		"a lane that keeps failing while others succeed":         (*monitored).failingLane,
		"a forgotten pause and a purge that falls behind":        (*monitored).neglect,
		"a rotated webhook secret, then a gap":                   (*monitored).lostTraffic,
		"strangers, and three bad messages at night":             (*monitored).noCriticalAlert,
		"a retry, a rolling deploy and an idle hour":             (*monitored).noAlert,
	} {
		running.Go(func() {
			t.Run(name, func(t *testing.T) { trouble(&monitored{shop: &shop{T: t, program: program, command: command}}) })
		})
	}
	running.Wait()
}

// watch starts the shop without customers, and its Prometheus.
func (m *monitored) watch(instances int) {
	m.open(instances, 0)
	rules := regexp.MustCompile(`\b\d+[mh]\b`).ReplaceAllFunc(kit.OrFatal(os.ReadFile(alertRules))(m), func(text []byte) []byte {
		return fmt.Appendf(nil, "%dms", kit.OrFatal(time.ParseDuration(string(text)))(m).Milliseconds()/alertSpeed)
	})
	var targets []string
	for _, i := range m.instances {
		targets = append(targets, i.admin)
	}
	config := fmt.Appendf(nil, `global: {scrape_interval: %[1]v, evaluation_interval: %[1]v}
rule_files: [alerts.yml]
scrape_configs: [{job_name: shop, static_configs: [{targets: %s}]}]`, time.Minute/alertSpeed, kit.OrFatal(json.Marshal(targets))(m))
	folder := m.TempDir()
	for name, content := range map[string][]byte{"alerts.yml": rules, "prometheus.yml": config} {
		if err := os.WriteFile(filepath.Join(folder, name), content, 0o600); err != nil {
			m.Fatal(err)
		}
	}
	m.prometheus = strings.TrimPrefix(servers.OwnPrometheus(m, filepath.Join(folder, "prometheus.yml")).Address, "http://")
	for _, name := range regexp.MustCompile(`ackafter_(in|out)box_\w+`).FindAllString(string(rules), -1) {
		if name == "ackafter_inbox_retrying_messages" {
			continue // It exists only while messages keep failing, as in failingLane.
		}
		kit.Eventually(m, kit.ShopPatience, "the exporter has "+name, func() bool { return len(m.query(name)) > 0 })
	}
}

// query returns the label alertname of each series.
func (m *monitored) query(expression string) (names []string) {
	m.Helper()
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	status, body := m.get(m.prometheus, "/api/v1/query?query="+url.QueryEscape(expression))
	if err := json.Unmarshal([]byte(body), &answer); err != nil || status != http.StatusOK {
		m.Fatalf("%s: %d %s", expression, status, body)
	}
	for _, series := range answer.Data.Result {
		names = append(names, series.Metric["alertname"])
	}
	return names
}

const firing = `ALERTS{alertstate="firing"}`

func (m *monitored) fires(alert string) {
	m.Helper()
	kit.Eventually(m, kit.ShopPatience, alert+" fires", func() bool { return slices.Contains(m.query(firing), alert) })
}

// firesWhile repeats traffic until an alert fires.
func (m *monitored) firesWhile(alert string, traffic func()) {
	m.Helper()
	kit.Eventually(m, kit.ShopPatience, alert+" fires", func() bool {
		traffic()
		<-time.After(time.Minute / alertSpeed / 2)
		return slices.Contains(m.query(firing), alert)
	})
}

func (m *monitored) allClear() {
	m.Helper()
	kit.Eventually(m, kit.ShopPatience, "no alert fires", func() bool { return len(m.query(firing)) == 0 })
}

// sell has a customer pay for at least five orders.
func (m *monitored) sell() {
	m.closing.Store(false)
	m.customers.Go(m.buy)
	m.progress(byWebhook)
	m.closing.Store(true)
	m.customers.Wait()
}

func (m *monitored) statsShow(texts ...string) {
	m.Helper()
	kit.Eventually(m, kit.ShopPatience, fmt.Sprintf("stats shows %q", texts), func() bool { return kit.Holds(m.operate("stats"), texts...) })
}

func (m *monitored) lostBroker() {
	server := servers.RabbitMQ(m)
	address, proxy := kit.BehindProxy(m.T, server.URL)
	m.queue.broker, m.queue.name = address, kit.NewRabbitQueue(m.T, server, "quorum", nil, nil).Queue
	m.watch(1)
	proxy.Refuse(true)
	proxy.CutAll()
	m.sell()
	m.fires("AckafterBrokerLost")
	m.fires("AckafterOutboxStalled")
	m.statsShow("ledger is disconnected", "events is disconnected")
	m.shows("/", "It cannot read from the broker")
	proxy.Refuse(false)
	m.allClear()
}

func (m *monitored) lostDatabase() {
	address, proxy := kit.BehindProxy(m.T, servers.Postgres(m))
	m.database = address
	m.watch(1)
	proxy.Refuse(true)
	proxy.CutAll()
	m.fires("AckafterDatabaseLost")
	m.shows("/metrics", "ackafter_inbox_state{", "ledger", "disconnected", "} 1")
	proxy.Refuse(false)
	m.allClear()

	_ = m.instances[0].End(syscall.SIGKILL)
	m.fires("AckafterNotRunning")
	m.start(m.instances[0])
	m.allClear()
}

func (m *monitored) badHandlers() {
	m.watch(1)
	m.sendBadEvents(1)
	m.fires("AckafterDeadLetters")
	kit.Eventually(m, kit.ShopPatience, "the counter has risen from zero", func() bool { return len(m.query("increase(ackafter_inbox_dead_letters_total[1h]) > 0")) > 0 })
	m.operate("dead", "discard", "1", "--note", "a test", "--yes")
	m.allClear()

	m.exec("alter table ledger add constraint broken check (cents < 0) not valid")
	m.firesWhile("AckafterHandlersFailing", m.sell)
	m.statsShow("ledger is failing", `constraint "broken"`)
	m.exec("alter table ledger drop constraint broken")
	m.allClear()

	unlock := m.lock("ledger")
	m.sell()
	m.fires("AckafterStuck")
	unlock()
	m.allClear()
}

func (m *monitored) failingLane() {
	m.watch(1)
	m.refund(6, "hot")
	m.firesWhile("AckafterMessagesKeepFailing", m.sell)
	m.addRefundedOrder()
	m.allClear()
}

func (m *monitored) neglect() {
	m.watch(1)
	m.operate("pause", "ledger")
	m.exec("alter table inbox_purges add constraint broken check (false) not valid")
	m.fires("AckafterPauseForgotten")
	m.fires("AckafterPurgeBehind")
	m.operate("resume", "ledger")
	m.exec("alter table inbox_purges drop constraint broken")
	m.allClear()
}

func (m *monitored) noAlert() {
	m.watch(2)
	m.refund(1, "")
	m.shows("/health", `"last_error_kind":"message"`)
	m.addRefundedOrder()
	for _, i := range m.instances {
		if err := i.End(syscall.SIGTERM); err != nil {
			m.Error(err)
		}
		m.sell()
		m.start(i)
	}
	<-time.After(time.Hour / alertSpeed)
	if fired := m.query("max_over_time(" + firing + "[1h])"); len(fired) > 0 {
		m.Errorf("these alerts have fired: %q", fired)
	}
	if booked, want := m.count("ledger"), int(m.sold.Load())+1; booked != want {
		m.Errorf("%d events are booked, want %d", booked, want)
	}
}

// forge sends a webhook with a wrong signature.
func (m *monitored) forge() {
	r := kit.OrFatal(http.NewRequestWithContext(m.Context(), http.MethodPost, "http://"+m.instances[0].api+"/webhooks/payments", strings.NewReader("{}")))(m)
	r.Header = http.Header{"Webhook-Id": {"1"}, "Webhook-Timestamp": {fmt.Sprint(time.Now().Unix())}, "Webhook-Signature": {"v1,AAAA"}}
	if status, body := m.send(r); status != http.StatusUnauthorized {
		m.Fatalf("a wrong signature got %d %s", status, body)
	}
}

func (m *monitored) lostTraffic() {
	m.watch(1)
	m.firesWhile("AckafterRequestsRefused", m.forge)
	m.fires("AckafterLastRequestsRefused")
	m.shows("/readyz", `"ready":true`, "bad_signature")
	m.shows("/", "HTTP endpoint refuses every request")
	m.sell()
	m.shows("/metrics", "ackafter_http_responses_total{", `"api"`, `"replay"`)
	m.allClear()

	restart := func(meanwhile func()) {
		if err := m.instances[0].End(syscall.SIGTERM); err != nil {
			m.Fatal(err)
		}
		meanwhile()
		m.start(m.instances[0])
	}
	restart(func() {
		client := kit.OrFatal(kgo.NewClient(kgo.SeedBrokers(m.queue.broker)))(m)
		defer client.Close()
		unread := kit.OrFatal(client.ProduceSync(m.Context(), &kgo.Record{Topic: m.queue.name}).First())(m)
		deletion := kmsg.NewPtrDeleteRecordsRequest()
		deletion.Topics = []kmsg.DeleteRecordsRequestTopic{{
			Topic: unread.Topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: unread.Partition, Offset: unread.Offset + 1}},
		}}
		kit.OrFatal(deletion.RequestWith(m.Context(), client))(m)
	})
	m.fires("AckafterMessagesLost")
	restart(func() {}) // A process reports a gap for ten minutes.
	m.allClear()
}

func (m *monitored) noCriticalAlert() {
	m.watch(1)
	for range 4 {
		for range 3 {
			m.forge()
		}
		m.sell()
	}
	m.forge()
	kit.Eventually(m, kit.ShopPatience, "all is booked", func() bool { return m.count("ledger") == int(m.sold.Load()) })
	m.sendBadEvents(3)
	m.fires("AckafterLastMessagesFailed")
	m.operate("dead", "discard", "--consumer", "ledger", "--note", "a test", "--yes")
	m.allClear()
	if fired := m.query(`max_over_time(ALERTS{alertstate="firing",severity="critical"}[1h])`); len(fired) > 0 {
		m.Errorf("these alerts have fired: %q", fired)
	}
}

func (m *monitored) sendBadEvents(n int) {
	var lines []byte
	for i := range n {
		lines = fmt.Appendf(lines, `{"orderId":"A%d","eventType":"paid","cents":-1}`+"\n", i)
	}
	file := filepath.Join(m.TempDir(), "bad.jsonl")
	if err := os.WriteFile(file, lines, 0o600); err != nil {
		m.Fatal(err)
	}
	m.operate("replay", "run", "file:"+file, "--plain-bodies", "--brokers", m.queue.broker, "--to", "kafka:"+m.queue.name)
}
