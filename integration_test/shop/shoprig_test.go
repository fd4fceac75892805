package shop_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/kafka"
)

// shop runs processes of examples/shop, with customers who order and pay.
type shop struct {
	*testing.T
	program string
	mysql   bool // in place of PostgreSQL
	// Set these before open. An empty database is a new one on the shared PostgreSQL, and a nil topic a
	// new one on the shared Kafka, unless queue names another broker. With SQLite the topic is in memory.
	database string
	topic    *kit.Topic
	queue    struct{ broker, name string }
	flags    []string

	command   string // ackafter, once it is built
	db        *sql.DB
	client    *http.Client
	instances []*shopInstance
	customers sync.WaitGroup
	closing   atomic.Bool
	sold      atomic.Int64 // the orders that customers have begun
	refusals  atomic.Int64 // their requests that had to be repeated
	refunds   int          // the events that another service has published
}

type shopInstance struct {
	*kit.Process
	api, admin string
}

// open starts instances and customers.
func (s *shop) open(instances, customers int) {
	s.Helper()
	if s.database == "" && s.mysql {
		s.database = mysqltest.Empty(s, mysqltest.Server(s))
	} else if s.database == "" {
		s.database = servers.Postgres(s)
	}
	driver, dsn, args := "sqlite", inboxsql.SQLiteDSN(s.database), []string{"-database", s.database}
	if s.mysql || strings.Contains(s.database, "://") {
		if s.topic == nil && s.queue.name == "" {
			s.topic = kit.NewTopic(s.T, servers.Kafka(s), 3)
		}
		if s.topic != nil {
			s.queue.broker, s.queue.name = s.topic.Brokers[0], s.topic.Name
		}
		driver, dsn, args = "pgx", s.database, append(args, "-brokers", s.queue.broker, "-topic", s.queue.name)
	}
	if s.mysql {
		driver = "mysql"
	}
	env := []string{"WEBHOOK_SECRET=whsec_" + base64.StdEncoding.EncodeToString([]byte(kit.ShopSecret))}
	for name, value := range kit.SQSEnvironment {
		env = append(env, name+"="+value)
	}
	s.db = kit.OrFatal(sql.Open(driver, dsn))(s)
	s.db.SetMaxIdleConns(0) // A new connection follows a switchover.
	s.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: customers}, Timeout: kit.ShopPatience, Jar: kit.OrFatal(cookiejar.New(nil))(s)}
	for range instances {
		i := &shopInstance{api: servers.FreeAddress(s), admin: servers.FreeAddress(s)}
		i.Process = &kit.Process{
			T: s.T, Path: s.program, Log: filepath.Join(s.TempDir(), "shop.log"),
			Args:  append(append([]string{"-listen", i.api, "-admin", i.admin}, args...), s.flags...),
			Env:   env,
			Ready: func(int) bool { status, _ := s.get(i.admin, "/readyz"); return status == http.StatusOK },
		}
		s.instances = append(s.instances, i)
		s.Cleanup(func() {
			if s.Failed() {
				s.Logf("the log of %s:\n%s", i.api, i.Tail())
			}
		})
		s.start(i)
	}
	s.Cleanup(func() {
		s.customers.Wait()
		s.client.CloseIdleConnections()
		_ = s.db.Close()
	})
	for range customers {
		s.customers.Go(s.buy)
	}
}

func (s *shop) start(i *shopInstance) {
	s.Helper()
	i.Start()
	kit.Eventually(s, kit.ShopPatience, "the instance is ready", func() bool { return i.State() != nil || i.Ready(0) })
	if state := i.State(); state != nil {
		s.Fatalf("the instance ended: %v", state)
	}
}

// buy places and pays orders. It sends each request twice.
func (s *shop) buy() {
	for !s.closing.Load() && retry.Sleep(s.Context(), 50*time.Millisecond) {
		id := fmt.Sprint("order-", s.sold.Add(1))
		for range 2 {
			s.post("/orders", shopOrder(id), http.Header{"Idempotency-Key": {id}})
		}
		for range 2 {
			s.pay(id)
		}
	}
}

func shopOrder(id string) string { return fmt.Sprintf(`{"orderId":%q,"cents":100}`, id) }

// pay sends the payment provider's webhook for an order.
func (s *shop) pay(id string) {
	now := strconv.FormatInt(time.Now().Unix(), 10)
	mac := hmac.New(sha256.New, []byte(kit.ShopSecret))
	_, _ = io.WriteString(mac, id+"."+now+"."+shopOrder(id))
	s.post("/webhooks/payments", shopOrder(id), http.Header{
		"Webhook-Id": {id}, "Webhook-Timestamp": {now}, "Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))},
	})
}

// redeliverPayment repeats the webhook of the first order until the shop closes.
func (s *shop) redeliverPayment() {
	for !s.closing.Load() && retry.Sleep(s.Context(), 50*time.Millisecond) {
		s.pay("order-1")
	}
}

// post tries the instances in turn until one accepts the request.
func (s *shop) post(path, body string, header http.Header) {
	for n := s.sold.Load(); ; n++ {
		r, _ := http.NewRequestWithContext(s.Context(), http.MethodPost, "http://"+s.instances[int(n)%len(s.instances)].api+path, strings.NewReader(body))
		r.Header = header
		status, answer := s.send(r)
		if status/100 == 2 {
			return
		}
		if status/100 == 4 && status != http.StatusConflict {
			s.Errorf("%s: %d %s", path, status, answer)
			return
		}
		if s.refusals.Add(1); !retry.Sleep(s.Context(), 100*time.Millisecond) {
			return
		}
	}
}

// send returns the status 0 if there is no response.
func (s *shop) send(r *http.Request) (status int, body string) {
	response, err := s.client.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	b, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(b)
}

func (s *shop) get(address, path string) (status int, body string) {
	r, _ := http.NewRequestWithContext(s.Context(), http.MethodGet, "http://"+address+path, nil)
	return s.send(r)
}

// shows waits until a line of an instance's page has all the words.
func (s *shop) shows(path string, words ...string) {
	s.Helper()
	var page string
	defer func() {
		if s.Failed() {
			s.Logf("%s: %.3000s", path, page)
		}
	}()
	kit.Eventually(s, kit.ShopPatience, fmt.Sprintf("%s shows %q", path, words), func() bool {
		for _, i := range s.instances {
			if path == "/" {
				s.get(i.admin, path+i.SignInLink())
			}
			_, page = s.get(i.admin, path)
			for line := range strings.Lines(page) {
				if kit.Holds(line, words...) {
					return true
				}
			}
		}
		return false
	})
}

// either returns the SQL for the shop's database.
func (s *shop) either(postgres, mysql string) string {
	if s.mysql {
		return mysql
	}
	return postgres
}

// ownServer puts the shop's database on a server of its own.
func (s *shop) ownServer() (server *servers.Own) {
	if s.mysql {
		server = servers.OwnMySQL(s)
		s.database = mysqltest.Empty(s, server.Address)
	} else {
		server = servers.OwnPostgres(s)
		s.database = server.Address
	}
	return server
}

func (s *shop) exec(statements string, args ...any) {
	s.Helper()
	kit.OrFatal(s.db.ExecContext(s.Context(), statements, args...))(s)
}

// count returns count(*) of a table, which may have a condition.
func (s *shop) count(from string) (n int) {
	s.Helper()
	if err := s.db.QueryRowContext(s.Context(), "select count(*) from "+from).Scan(&n); err != nil {
		s.Fatal(err)
	}
	return n
}

// growsTo waits until a FROM clause has that many rows. The patience applies to each step, because a lane's
// messages commit one by one, at a rate that depends on the machine's load.
func (s *shop) growsTo(rows int, from string) {
	s.Helper()
	kit.CountsUpTo(s, kit.ShopPatience, rows, "rows in "+from, func() int { return s.count(from) })
}

// lock holds a table's lock until unlock is called.
func (s *shop) lock(table string) (unlock func()) {
	s.Helper()
	tx := kit.OrFatal(s.db.BeginTx(s.Context(), nil))(s)
	kit.OrFatal(tx.ExecContext(s.Context(), s.either("lock table "+table+" in exclusive mode", "select count(*) from "+table+" lock in share mode")))(s)
	return func() { _ = tx.Rollback() }
}

// slowDown makes each insert into a table take longer, until restore is called.
func (s *shop) slowDown(table string, by time.Duration) (restore func()) {
	s.Helper()
	if s.mysql {
		s.exec(fmt.Sprintf("create trigger slow before insert on %s for each row do sleep(%f)", table, by.Seconds()))
		return func() { s.exec("drop trigger slow") }
	}
	const function = "create or replace function slow_%s() returns trigger language plpgsql as 'begin perform pg_sleep(%f); return new; end'"
	s.exec(fmt.Sprintf(function, table, by.Seconds()))
	s.exec(fmt.Sprintf("create trigger slow before insert on %s for each row execute function slow_%[1]s()", table))
	return func() { s.exec(fmt.Sprintf(function, table, 0.0)) }
}

// The tables that show which parts work.
const (
	byAPI      = "orders"
	byWebhook  = "payments"
	byConsumer = "ledger where event = 'paid'"
)

// progress waits for five more rows in each table.
func (s *shop) progress(tables ...string) {
	s.Helper()
	for _, table := range tables {
		before := s.count(table)
		kit.Eventually(s, kit.ShopPatience, "more rows in "+table, func() bool { return s.count(table) >= before+5 })
	}
}

// refund publishes n refunds as another service would. The first is of an order that is unknown until
// addRefundedOrder is called. The others have their own keys, unless key is set.
func (s *shop) refund(n int, key string) {
	s.Helper()
	s.exec("insert into orders select concat('refund-', n), 100, 'demo' from " + s.either(fmt.Sprintf("generate_series(1, %d) n", n), mysqltest.Series(n)) + " where n > 1")
	s.publishRefunds(n, key)
}

// addRefundedOrder stores the order of the first refund.
func (s *shop) addRefundedOrder() {
	s.Helper()
	s.exec("insert into orders values ('refund-1', 100, 'demo')")
}

// publishRefunds is the part of refund that needs no database.
func (s *shop) publishRefunds(n int, key string) {
	s.Helper()
	messages := make([]*broker.Message, n)
	for i := range messages {
		id := fmt.Sprint("refund-", i+1)
		messages[i] = &broker.Message{Key: []byte(key), Body: fmt.Appendf(nil, `{"orderId":%q,"eventType":"refunded","cents":100}`, id)}
		if key == "" {
			messages[i].Key = []byte(id)
		}
	}
	publisher := kit.Closing(kafka.OpenPublisher(s.Context(), s.topic.Brokers, s.topic.Name, &kafka.PublisherConfig{Logger: kit.Discard}))(s.T)
	if err := publisher.Publish(s.Context(), messages...); err != nil {
		s.Fatal(err)
	}
	s.refunds = n
}

// finish checks that all parts work, that every effect happened once, and that the instances stop cleanly.
func (s *shop) finish() {
	s.Helper()
	s.progress(byAPI, byWebhook, byConsumer)
	s.closing.Store(true)
	s.customers.Wait()
	sold := int(s.sold.Load())
	kit.Eventually(s, kit.ShopPatience, "all events are booked", func() bool {
		return s.count("inbox_outbox") == 0 && s.count("ledger") >= sold+s.refunds && (s.topic == nil || s.topic.Lag(s.topic.Name) == 0)
	})
	for _, i := range s.instances {
		kit.Eventually(s, kit.ShopPatience, "Health has no complaint", func() bool {
			_, page := s.get(i.admin, "/health")
			return kit.Holds(page, `"problems":[]`, `"warnings":[]`)
		})
	}
	for _, i := range s.instances {
		if err := i.End(syscall.SIGTERM); err != nil {
			s.Errorf("an instance stopped with %v", err)
		}
	}
	for table, want := range map[string]int{"orders": sold + s.refunds, "payments": sold, "ledger": sold + s.refunds} {
		if rows, orders := s.count(table), s.count("(select distinct order_id from "+table+") as d"); rows != want || orders != want {
			s.Errorf("%s has %d rows of %d orders, want %d", table, rows, orders, want)
		}
	}
	if n := s.count("inbox_parked"); n > 0 {
		s.Errorf("%d messages are parked or dead", n)
	}
}
