package inboxui_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

var everything = inboxui.Config{AllowActions: true, ShowBodies: true, AllowCorrections: true}

func (s *shop) wantCount(t *testing.T, want int, rows string) {
	t.Helper()
	var n int
	if err := s.db.QueryRowContext(t.Context(), "select count(*) from "+rows).Scan(&n); err != nil || n != want {
		t.Errorf("%s: %d, %v; want %d", rows, n, err, want)
	}
}

// runParked runs a consumer until no message is due.
func (s *shop) runParked(t *testing.T, c *inbox.Consumer[*sql.Tx]) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = c.RunParked(ctx) })
	for tick := time.Tick(10 * time.Millisecond); ; <-tick {
		due, err := s.admin.ListParked(ctx, driver.ParkedFilter{State: driver.ParkedRetry})
		if noError(t, err); len(due) == 0 {
			return
		}
	}
}

func TestStates(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "paid"))
		s.fail(t, event("2", "paid"), errors.New("declined"))
		v, since := s.open(t, everything), time.Now().Add(-5*time.Minute)
		v.get("").shows(ok, "billing no heartbeat", "1 handled, 1 failed").lacks("Pause…")
		first := driver.Instance{
			Consumer: "billing", ID: "a", Worker: "host:1", Endpoints: []string{"kafka:orders"}, Group: "billing", State: driver.Stuck, Since: since, Lag: 150,
			Running: []driver.RunningKey{{MessageKey: "7|paid", Since: since}},
		}
		second := driver.Instance{Consumer: "billing", ID: "b", Worker: "host:2", Endpoints: first.Endpoints, Group: "mail", State: driver.Working, Lag: 50}
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{first, second}, false))
		v.get("").shows(ok, "billing stuck for 5m", "2 live instances, lag 200", "7|paid began 5m ago").
			click("7|paid").shows(ok, "Running at the last heartbeat", "5m ago", "host:1")
		v.get("?view=search&q=7").shows(ok, "7|paid was running in billing").lacks("No key begins")
		v.get("?view=key&key=8|paid").shows(http.StatusNotFound, "may still wait at the broker: billing is stuck")

		form := v.get("").click("Pause…").shows(ok, "Pause billing?")
		form.submit("for", "soon").shows(http.StatusBadRequest, "Nothing was changed")
		first.Pause, second.Pause = driver.PauseObeyed, driver.PauseObeyed
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{first, second}, false))
		form.submit("for", "1 day", "note", "bank is down").shows(ok, "Paused.", "paused for", "Resume", "An operator paused it", "in 1d", "bank is down").
			submit().shows(ok, "Resumed.", "stuck for")
		v.get("?view=actions").shows(ok, "resume ann billing", "pause until", "ann billing bank is down")

		v.get("?view=retire&consumer=billing").submit().shows(http.StatusConflict, "live instance")
		first.Stopped, second.Stopped = true, true
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{first, second}, false))
		v.get("").shows(ok, "billing stopped for").lacks("7|paid")
		v.get("?view=retire").shows(http.StatusBadRequest)
		s.open(t, inboxui.Config{}).send(http.MethodPost, "?view=retire&consumer=billing", nil).shows(http.StatusForbidden)
		v.get("?view=retire&consumer=billing").submit("note", "rebuilt").shows(ok, "Retired: billing (1 dead letter)").click("billing").shows(ok, "billing retired")
	})
}

func TestSearchMatchesRunningKeysLikeStoredOnes(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("47", "paid"))
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{{
			Consumer: "billing", ID: "a", State: driver.Working,
			Running: []driver.RunningKey{{MessageKey: "47"}, {MessageKey: "47|paid"}, {MessageKey: "47|shipped"}, {MessageKey: "470|paid"}},
		}}, false))
		v := s.open(t, everything)
		v.get("?view=search&q=47").shows(ok, "47 was running", "47|shipped was running").lacks("470|paid", "47|paid was running").
			click("Show all that begin with this text").shows(ok, "470|paid was running", "47|shipped was running")
	})
}

func TestOneActionForOneCause(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		for i := range 26 {
			s.fail(t, event(fmt.Sprint("m", i), "paid"), fmt.Errorf("no account for %c.doe@example.org", 'a'+i))
			s.fail(t, event(fmt.Sprint("p", i), "paid"), fmt.Errorf("order %d: the partner answered %d", 100+i, 401+i/20))
		}
		s.fail(t, event("x", "paid"), inbox.ErrOutsideWindow)
		v := s.open(t, everything)
		v.get("?view=failures&error=account").shows(ok, "z.doe@example.org 26").lacks("partner")
		v.get("?view=failures&key=p3|paid").shows(ok, "answered 401 1").lacks("account")
		v.get("?view=messages&since=1h&until=2020-01-01").shows(ok, "no such messages")
		v.get("?view=failures&error=partner").click("Discard…").shows(ok, "Discard 26 messages?", "20 messages", "answered 401", "6 messages", "answered 402")
		v.get("?view=failures&error=answered+402").click("Discard…").shows(ok, "Discard 6 messages?").submit("limit", "6", "note", "unpaid").
			shows(ok, "Discarded 6").lacks("account", "answered 401")
		v.get("?view=confirm&action=discard&id=1&id=3").shows(ok, "Discard 2 messages?", "Message 1 m0|paid", "Message 3 m1|paid", "a.doe", "b.doe").submit("note", "tests").shows(ok, "Discarded 2")

		all := v.get("?view=failures").click("Retry all").shows(ok, "Retry 44 messages?", "Left out: 1 message with the reason “outside window”")
		all.submit("limit", "44").shows(ok, "Retried 44 messages.")
		all.submit("limit", "44").shows(ok, "Retried 0 messages.")
		s.wantCount(t, 44, "inbox_actions where action = 'retry' and actor = 'ann'")
		s.runParked(t, s.billing)
		v.get("?view=key&key=p3|paid").shows(ok, "Retried by ann", "Earlier failure permanent error", "order 103: the partner answered 401", "Handled")
	})
}

func TestADoubleClickActsOnce(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		for i := range 10 {
			s.fail(t, event(fmt.Sprint(i), "paid"), errors.New("declined"))
		}
		form := s.open(t, everything).get("?view=failures").click("Discard…")
		var clicks sync.WaitGroup
		for range 4 {
			clicks.Go(func() { form.submit("limit", "2", "note", "try two") })
		}
		clicks.Wait()
		form.submit("limit", "2", "note", "try two").shows(http.StatusConflict, "perhaps by an earlier click")
		s.wantCount(t, 2, "inbox_parked where body is null")
		s.wantCount(t, 2, "inbox_actions")

		// The message dies again before the second click.
		form = form.v.get("?view=confirm&action=retry&id=5")
		form.submit().shows(ok, "Retried 1 message.")
		_, err := s.db.ExecContext(t.Context(), "update inbox_parked set state = 'dead', dead_at = updated_at where id = 5")
		noError(t, err)
		form.submit().shows(ok, "Retried 0 messages.")
	})
}

func TestNoFilterIsIgnored(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	noError(t, s.store.Migrate(t.Context()))
	s.fail(t, event("1", "paid"), errors.New("declined"))
	v := s.open(t, everything)
	for _, query := range []string{
		"?tenant=acme", "?view=calls&key=1", "?view=messages&before=1h", "?view=failures&destination=x", "?view=failures&since=soon", "?view=actions&error=x",
		"?view=confirm&action=discard&id=1&tenant=acme", "?view=failures&tenant=a&tenant=b", "?view=confirm&action=retry", "?view=outbox-confirm&action=discard&all=1",
		"?view=confirm&action=discard&all=1&before=2020-01-01", "?view=confirm&action=discard&all=1&eror=timeout",
	} {
		v.get(query).shows(http.StatusBadRequest)
	}
	v.get("?view=confirm&action=discard&consumer=billing&reason=permanent+error&tenant=acme").shows(ok, "Nothing to discard")
	v.get("?view=failures&consumer=biling").shows(http.StatusNotFound, "no such consumer", `"billing"`)
}

func TestCorrection(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		var ran []string
		c, err := inbox.New(s.store, "mail", keyfunc.JSON("order"), func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			ran = append(ran, string(m.Body))
			return nil
		}, &inbox.Config{Logger: quiet, Workers: 1, Tenant: keyfunc.JSON("shop").Key})
		noError(t, err)
		const typo, right = "\n" + `{"order":"1","shop":"a","to":"jo@exmple"}`, `{"order":"1","shop":"a",` + "\n" + `"to":"jo@example"}`
		_, err = c.Park(t.Context(), &broker.Message{Body: []byte(typo)}, inbox.Permanent(errors.New("no such domain")))
		noError(t, err)
		s.open(t, inboxui.Config{AllowActions: true, ShowBodies: true}).get("?view=correct&id=1").shows(http.StatusForbidden, "AllowCorrections")

		v := s.open(t, everything)
		form := v.get("?view=message&id=1").click("Correct…").shows(ok, "no such domain", "exmple")
		form.submit("body", strings.ReplaceAll(typo, "\n", "\r\n"), "note", "typo").shows(http.StatusBadRequest, "unchanged")
		form.submit("body", `{"order":"2","shop":"a"}`, "note", "typo").shows(http.StatusConflict, `the key "2"`)
		form.submit("body", `{"order":`, "note", "typo").shows(http.StatusConflict, "no valid key")
		s.wantCount(t, 0, "inbox_actions")

		// Only the consumer can tell that this is another tenant's message.
		form.submit("body", `{"order":"1","shop":"b"}`, "note", "typo").shows(ok, "Corrected")
		s.runParked(t, c)
		form.submit("body", right, "note", "typo").shows(http.StatusConflict, "retried after you opened")
		v.get("?view=correct&id=1").shows(ok, "another key or tenant").submit("body", strings.ReplaceAll(right, "\n", "\r\n"), "note", "typo").shows(ok, "Corrected")
		s.runParked(t, c)
		if res, err := c.Process(t.Context(), &broker.Message{Body: []byte(typo)}); err != nil || res.Outcome != inbox.Replay || len(ran) != 1 || ran[0] != right {
			t.Errorf("the original is %q, %v; the handler got %q", res.Outcome, err, ran)
		}
		v.get("?view=key&key=1").shows(ok, "Corrected and retried by ann", "no such domain", "Original body", "exmple", "Handled")
		s.open(t, inboxui.Config{}).get("?view=key&key=1").shows(ok, "Original body", "hidden").lacks("exmple")

		_, err = s.admin.Erase(t.Context(), driver.EraseRequest{MessageKey: "1", Limit: 1})
		noError(t, err)
		v.get("?view=key&key=1").shows(ok, "Corrected and retried by ann").lacks("exmple", "no such domain")
	})
}

func TestCorrectionOfAMessageWithoutAKey(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		broken := &broker.Message{ID: "m1", Body: []byte(`{"order":"1","evnt":"paid"}`)}
		deliver := func() {
			_, err := s.billing.Park(t.Context(), broken, nil)
			noError(t, err)
		}
		deliver()
		v := s.open(t, everything)
		stale := v.get("?view=confirm&action=discard&id=1")
		v.get("?view=correct&id=1").submit("body", `{"order":"1","event":"paid"}`, "note", "typo").shows(ok, "Corrected")
		stale.submit("note", "garbage").shows(ok, "Discarded 0 messages.")
		s.runParked(t, s.billing)
		deliver()
		s.wantCount(t, 1, "inbox")
		s.wantCount(t, 0, "inbox_parked where state <> 'discarded'")
		v.get("?view=key&key=1|paid").shows(ok, "Corrected and retried by ann", "evnt", "Handled")
		_, err := s.admin.Erase(t.Context(), driver.EraseRequest{MessageKey: "1|paid", Limit: 1})
		noError(t, err)
		s.wantCount(t, 0, "inbox_actions where original is not null")
	})
}

func TestOutboxPage(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		box, err := outbox.New(s.store, &outbox.Config{Logger: quiet})
		noError(t, err)
		tx, err := s.db.BeginTx(t.Context(), nil)
		noError(t, err)
		noError(t, box.Add(t.Context(), tx, outbox.Message{Destination: "mail", ID: "first", Key: []byte("secret key")}, outbox.Message{Destination: "mail", ID: "second", Key: []byte("secret key")}))
		_, err = box.Schedule(t.Context(), tx, time.Now().Add(3*time.Hour), outbox.Message{Destination: "mail", ID: "later"})
		noError(t, errors.Join(err, tx.Commit()))
		_, err = s.db.ExecContext(t.Context(), "update inbox_outbox set attempts = 3, error = 'no such topic', retry_at = created_at where message_id = 'first'")
		noError(t, err)
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{{Destination: "mail", ID: "r", Endpoints: []string{"kafka:mail"}}}, false))

		v := s.open(t, inboxui.Config{AllowActions: true})
		page := v.get("").click("Outbox").shows(ok, "mail 1 live kafka:mail 2 1", "first no such topic 1 mail", "refused 3 times", "second 2 mail", "held").lacks("secret", "later")
		s.handle(t, event("A1", "paid"))
		_, err = s.db.ExecContext(t.Context(), `update inbox_outbox set tenant = (select tenant from inbox), consumer = (select consumer from inbox),
			message_key = 'A1|paid' where message_id = 'first'`)
		noError(t, err)
		v.get("?view=key&key=A1%7Cpaid").click("Unpublished and refused outbox messages").shows(ok, "first no such topic").lacks("second")
		page.click("Retry all refused").shows(ok, "Retry 1 outbox message?", "first").lacks("second").submit().shows(ok, "Retried 1 message.")
		page.click("Scheduled").shows(ok, "later 1 mail", "scheduled due 2", " UTC (in 3h)").lacks("second")
		discard := v.get("?view=outbox-confirm&state=scheduled&action=discard&id=1").shows(ok, "never published", "later")
		discard.submit().shows(http.StatusBadRequest, "Say why")
		discard.submit("note", "cancelled").shows(ok, "Discarded 1 message.", "No message is scheduled")
		s.wantCount(t, 2, "inbox_outbox")
		page.click("Pause…").submit().shows(ok, "Paused.", "An operator paused it").submit().shows(ok, "Resumed.").lacks("An operator paused it")
		v.get("?view=actions").shows(ok, "resume", "pause", "outbox discard scheduled messages: 1", "cancelled", "outbox retry")
	})
}

func TestOutcomesThatAreNoSuccess(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		hooks, err := inbox.New(s.store, "hooks", webhook.Key(), func(context.Context, *sql.Tx, *inbox.Message) error { return inbox.Skip("a test event") }, &inbox.Config{Logger: quiet})
		noError(t, err)
		res, err := hooks.Process(t.Context(), &broker.Message{Headers: broker.Headers{
			{Name: webhook.HeaderEndpoint, Value: []byte("/hooks/bank")}, {Name: webhook.HeaderEvent, Value: []byte("evt_1")},
		}})
		if err != nil || res.Value != nil {
			t.Fatal(res, err)
		}
		keys, err := idempotency.New(s.store, "api", &idempotency.Config{SharedKeys: true, Logger: quiet})
		noError(t, err)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pay", nil)
		r.Header.Set("Idempotency-Key", "k1")
		keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusPaymentRequired) })).ServeHTTP(httptest.NewRecorder(), r)

		v := s.open(t, inboxui.Config{})
		v.get("?view=search&q=evt_1").shows(ok, "that event id").click("/hooks/bank|evt_1").shows(ok, "Skipped: a test event").lacks("Handled")
		v.get("?view=search&q=vt_1").shows(ok, "No key begins")
		v.get("?view=search&q=k1").click("k1|").shows(ok, "Answered 402 Payment Required").lacks("Handled")
	})
}

func TestTheLaneIsHiddenWithTheBrokerKey(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	noError(t, s.store.Migrate(t.Context()))
	s.fail(t, event("1", "paid"), errors.New("declined"))
	_, err := s.db.ExecContext(t.Context(), "update inbox_parked set lane = cast('orders/0/jo@example.org' as blob)")
	noError(t, err)
	s.open(t, inboxui.Config{}).get("?view=message&id=1").shows(ok, "Lane", "hidden").lacks("jo@")
	s.open(t, everything).get("?view=message&id=1").shows(ok, "Lane", "jo@example.org")
}

func TestOneInstanceWithFailingMessagesColorsTheCard(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "paid"))
		noError(t, s.store.SaveInstances(t.Context(), []driver.Instance{
			{Consumer: "billing", ID: "a", State: driver.Working},
			{Consumer: "billing", ID: "b", State: driver.Idle, Reason: "some messages keep failing", Error: "carrier refused"},
		}, false))
		p := s.open(t, everything).get("").shows(ok, "Some messages keep failing", "carrier refused", "retrying")
		if !strings.Contains(p.Body.String(), `<span class="badge warn">working`) {
			t.Errorf("the card is not a warning: %s", p.Body.String())
		}
	})
}

func TestCorrectionOfAMessageThatIsStillRetried(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		var ran []string
		c, err := inbox.New(s.store, "mail", keyfunc.JSON("order"), func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			ran = append(ran, string(m.Body))
			return nil
		}, &inbox.Config{Logger: quiet, Workers: 1})
		noError(t, err)
		const typo, right = `{"order":"1","to":"jo@exmple"}`, `{"order":"1","to":"jo@example"}`
		_, err = c.Park(t.Context(), &broker.Message{Body: []byte(typo)}, inbox.RetryAfter(errors.New("no such domain"), time.Hour))
		noError(t, err)
		form := s.open(t, everything).get("?view=message&id=1").click("Correct…").shows(ok, "no such domain")
		stale, err := s.admin.GetParked(t.Context(), 1)
		noError(t, err)

		// The holder of a lease may be running the original, even after the lease has expired.
		_, err = s.store.RetryParked(t.Context(), []int64{1})
		noError(t, err)
		leased, err := s.store.Lease(t.Context(), driver.LeaseRequest{Consumer: "mail", Worker: "slow", Limit: 1, MaxBytes: 1 << 20, For: time.Second})
		if noError(t, err); len(leased.Rows) != 1 {
			t.Fatalf("leased %+v", leased)
		}
		form.submit("body", right, "note", "typo").shows(http.StatusConflict, "may be running it")
		s.wantCount(t, 0, "inbox_actions")
		noError(t, s.store.Release(t.Context(), []driver.Lease{leased.Rows[0].Lease}))

		form.submit("body", right, "note", "typo").shows(ok, "Corrected")
		form.submit("body", `{"order":"1"}`, "note", "typo").shows(http.StatusConflict, "after you opened")
		if err := s.admin.As("bob", "typo").Correct(t.Context(), stale, []byte(`{"order":"1"}`)); !errors.Is(err, operations.ErrNotCorrectable) {
			t.Errorf("a second correction of the original: %v", err)
		}
		s.runParked(t, c)
		if res, err := c.Process(t.Context(), &broker.Message{Body: []byte(typo)}); err != nil || res.Outcome != inbox.Replay || len(ran) != 1 || ran[0] != right {
			t.Errorf("the original is %q, %v; the handler got %q", res.Outcome, err, ran)
		}
	})
}

func TestConflictGivesBothCases(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.handle(t, event("1", "refunded"))
		_, err := s.billing.Park(t.Context(), &broker.Message{Body: []byte(`{"order":"1","event":"refunded","amount":5}`)}, nil)
		noError(t, err)
		s.open(t, everything).get("?view=message&id=1").shows(ok, "same event in another form, discard it", "too coarse", "PreviousKey").lacks("Usually")
	})
}

func TestAnHTTPAPINeedsNoHeartbeat(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		keys, err := idempotency.New(s.store, "api", &idempotency.Config{SharedKeys: true, Logger: quiet})
		noError(t, err)
		noError(t, keys.Check(t.Context()))
		v := s.open(t, everything)
		v.get("").shows(ok, "api HTTP API").lacks("no heartbeat", "Retire…")
		s.handle(t, event("1", "paid"))
		v.get("").shows(ok, "billing").lacks("Retire…")
	})
}
