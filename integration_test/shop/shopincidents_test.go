package shop_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	pipelines "github.com/ackafter/ackafter/pipeline"
)

// onCall is an engineer with the shop's dashboard in a browser.
type onCall struct {
	*operator
	shop  *shop
	store *inboxsql.Store
}

// The incidents of docs/operations.md, as it describes them. With -artifacts, the test keeps a picture of each page.
func TestIncidents(t *testing.T) { //nolint:paralleltest // See TestDashboard.
	testenv.FullOnly(t)
	s := &shop{T: t, program: kit.Build(t, "examples/shop"), command: kit.Build(t, "cmd/ackafter")}
	s.open(1, 2)
	store := kit.OrFatal(inboxsql.New(s.db))(t)
	dashboard := kit.OrFatal(inboxui.New(kit.OrFatal(inboxadmin.New(store, s.db, nil))(t), &inboxui.Config{
		AllowActions: true, ShowBodies: true, AllowCorrections: true, Logger: kit.Discard, User: func(*http.Request) string { return "ada" },
	}))(t)
	b := newBrowser(t)
	o := &onCall{operator: &operator{tab: b.use(t), home: b.serve(t, dashboard) + "/"}, shop: s, store: store}
	for _, incident := range []func(){o.stuck, o.dependencyIsDown, o.badDeploy, o.typo, o.wrongOutcome, o.erasure, o.killed} {
		s.progress(byConsumer)
		incident()
	}
	s.finish()
}

// reloadUntil opens a page until it shows the texts.
func (o *onCall) reloadUntil(query string, texts ...string) {
	o.t.Helper()
	kit.Eventually(o.t, kit.ShopPatience, fmt.Sprintf("%q shows %q", query, texts), func() bool {
		return kit.Holds(o.open(query).Text, texts...)
	})
}

func (o *operator) picture(name string) {
	o.t.Helper()
	image := inTab(o.tab, "take a picture", func(ctx context.Context) ([]byte, error) { return chromedp.Run(ctx, chromedp.FullScreenshot(100)) })
	if err := os.WriteFile(filepath.Join(o.t.ArtifactDir(), name+".png"), image, 0o600); err != nil {
		o.t.Fatal(err)
	}
}

// replace types over the text of a field.
func (o *onCall) replace(selector, text string) {
	o.t.Helper()
	evaluate[string](o.tab, `selector => document.querySelector(selector).value = ""`, selector)
	o.fill(selector, text)
}

func (o *onCall) stuck() {
	unlock := o.shop.lock("ledger")
	o.reloadUntil("?consumer=ledger", "stuck for", "Running at the last heartbeat", "lag", "kafka:")
	o.open("")
	o.picture("stuck")
	o.click("details a.key", "|paid").shows("Running at the last heartbeat")
	o.picture("running key")
	unlock()
	o.reloadUntil("?consumer=ledger", "working for")
}

func (o *onCall) dependencyIsDown() {
	o.open("?consumer=ledger")
	o.click(".card a.button", "Pause")
	o.fill("input[name=for]", "2h")
	o.fill("input[name=note]", "the payment API is down")
	o.picture("pause")
	o.click("main button", "Pause").shows("the payment API is down")
	o.reloadUntil("?consumer=ledger", "paused for")
	o.picture("paused")
	o.shop.allShow("an operator has paused it")
	o.click("main button", "Resume").shows("Resumed.")

	o.click("nav a", "Outbox").shows("events", "1 live", "kafka:")
	o.click("td a.button", "Pause")
	o.click("main button", "Pause").shows("An operator paused it")
	o.reloadUntil("?view=outbox", "pending", "Discard selected")
	o.picture("outbox")
	o.click("main button", "Resume").shows("Resumed.")
}

// refundOf stores an order, and returns the event of its refund.
func (o *onCall) refundOf(order string, cents int) *broker.Message {
	o.shop.exec("insert into orders values ($1, 100, 'demo')", order)
	o.shop.refunds++
	return &broker.Message{Key: []byte(order), Body: fmt.Appendf(nil, `{"orderId":%q,"eventType":"refunded","cents":%d}`, order, cents)}
}

func (o *onCall) badDeploy() {
	o.shop.db.SetMaxIdleConns(2)
	bad := kit.OrFatal(inbox.New(o.store, "ledger", kit.LedgerKey, func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, &inbox.Config{Logger: kit.Discard}))(o.t)
	for i := range 3000 {
		cause := fmt.Errorf("no account for %c%c@example.org", 'a'+i%26, 'a'+i/26%26)
		kit.OrFatal(bad.Park(o.t.Context(), o.refundOf(fmt.Sprint("deploy-", i), 100), inbox.Permanent(cause)))(o.t)
	}
	o.open("").shows("3,000 failed")
	o.picture("failures in the chart")
	o.click("nav a", "Dead letters").shows("3,000")
	o.picture("dead letters")
	o.click("main a", "List the messages")
	o.picture("messages")
	o.do("select a message", o.mouseOn("input[type=checkbox]", ""))
	o.click("main button", "Retry selected").shows("Retry 1 message?")
	o.click("main button", "Retry").shows("Retried 1 message.")
	o.open("?view=failures")
	o.click("a.button", "Retry all that match").shows("Retry 2,999 messages?", "no account for")
	o.picture("retry all")
	o.click("main button", "Retry").shows("Retried 2,999 messages.")
	kit.Eventually(o.t, kit.ShopPatience, "the dead letters are booked", func() bool { return o.shop.count("ledger where order_id like 'deploy-%'") == 3000 })
}

func (o *onCall) typo() {
	s, m := o.shop, o.refundOf("typo", -100)
	publisher := kit.Closing(kafka.OpenPublisher(s.Context(), s.topic.Brokers, s.topic.Name, &kafka.PublisherConfig{Logger: kit.Discard}))(s.T)
	if err := publisher.Publish(s.Context(), m); err != nil {
		s.Fatal(err)
	}
	o.reloadUntil("?view=messages", "typo|refunded")
	o.click("td a", "Message")
	o.click("a.button", "Correct")
	o.replace("textarea", strings.Replace(string(m.Body), "-100", "100", 1))
	o.fill("input[name=note]", "wrong sign")
	o.picture("correct")
	o.click("main button", "Save and retry").shows("Corrected and retried by ada")
	o.reloadUntil("?view=key&key=typo%7Crefunded", "Handled", `"cents": -100`)
	o.picture("corrected")
	if err := publisher.Publish(s.Context(), m); err != nil { // finish shows that it neither runs nor dies.
		s.Fatal(err)
	}
}

// The shop calls no other system, so a pipeline runs beside it.
func (o *onCall) wrongOutcome() {
	type charge struct{ ID string }
	calls := 0
	checkout := kit.OrFatal(pipelines.New(o.store, "checkout", keyfunc.JSON("orderId"), func(ctx context.Context, run *pipelines.Run[*sql.Tx], m *inbox.Message) error {
		got, err := run.Call(ctx, "charge", func(context.Context, pipelines.Step) (charge, error) {
			calls++
			return charge{}, errors.New("gateway timeout")
		}, nil)
		return errors.Join(err, m.SetResult(got))
	}, &pipelines.Config{Inbox: &inbox.Config{Logger: kit.Discard}}))(o.t)
	kit.OrFatal(checkout.Park(o.t.Context(), &broker.Message{Body: []byte(`{"orderId":"C1"}`)}, nil))(o.t)
	ctx, stop := context.WithCancel(o.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = checkout.RunParked(ctx) })
	for _, try := range []struct{ listed, result string }{{"gateway timeout", `"ch_1"`}, {"does not fit", `{"id":"ch_1"}`}} {
		o.reloadUntil("?view=calls", try.listed)
		o.picture("open call after " + try.listed)
		o.click("a.button", "Resolve")
		o.do("choose", o.mouseOn("input[value=happened]", ""))
		o.fill("textarea", try.result)
		o.click("main button", "Record").shows("Resolved by ada")
	}
	o.reloadUntil("?view=key&key=C1", "Handled", "ch_1")
	o.picture("resolved")
	stop()
	if running.Wait(); calls != 1 {
		o.t.Errorf("%d calls", calls)
	}
}

func (o *onCall) erasure() {
	if out := o.shop.operate("forget", "--prefix", "typo", "--note", "request 1", "--yes", "--user", "ada"); !kit.Holds(out, "1 stored action") {
		o.t.Errorf("forget printed %s", out)
	}
	o.open("?view=key&key=typo%7Crefunded").shows("Corrected and retried by ada").lacks("-100")
	o.click("nav a", "Actions").shows("forget", "request 1")
	o.picture("actions")
}

func (o *onCall) killed() {
	i := o.shop.instances[0]
	_ = i.End(syscall.SIGKILL)
	o.reloadUntil("?consumer=ledger", "down for", "0 live instances") // The relay alone would show the first text.
	o.open("")
	o.picture("down")
	o.resize(390)
	o.open("?view=failures")
	o.picture("on a phone")
	o.shop.start(i)
}
