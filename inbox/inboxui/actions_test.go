package inboxui_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/pipeline"
)

func TestRetryAndDiscard(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		for i := range 4 {
			s.fail(t, event(fmt.Sprint(i), "paid"), fmt.Errorf("charge %d failed", i))
		}
		s.fail(t, event("9", "paid"), errors.New("another failure"))
		v := s.open(t, inboxui.Config{AllowActions: true})

		v.get("?view=message&id=1").click("Retry…").shows(ok, "Retry 1 message?", "0|paid").submit().
			shows(ok, "Retried 1 message.", "0|paid", "Parked for another attempt").click("Reload").lacks("Retried 1").
			shows(ok, "Retried by ann", "Earlier failure permanent error", "charge 0 failed")
		v.logged(`msg="inboxui: action finished" user=ann action=retry consumer=billing tenant="" message_key=0|paid parked_id=1 changed=1`)
		v.get("?view=failures").click("Retry…").shows(ok, "Retry 3 messages?").submit("limit", "1").shows(ok, "Retried 1 message.", "charge 3 failed 2")

		// A message that is parked while the confirmation is open is not among those confirmed.
		confirmation := v.get("?view=failures").click("Discard…").shows(ok, "Discard 2 messages?", "cannot be undone")
		s.handle(t, event("5", "paid")) // Its expiry is a time in the future.
		s.fail(t, event("6", "paid"), errors.New("charge 6 failed"))
		_, err := s.db.ExecContext(t.Context(), `update inbox_parked set parked_at = (select expires_at from inbox) where message_key = '6|paid'`)
		noError(t, err)
		confirmation.submit("limit", "3", "note", " ").shows(http.StatusBadRequest, "Say why")
		confirmation.submit("note", "test data").shows(http.StatusBadRequest, "Say how many")
		confirmation.submit("limit", "3", "note", "test data").shows(ok, "Discarded 2 messages.", "charge 6 failed 1", "another failure 1").
			click("Discarded").shows(ok, "ann: test data 2").lacks("Retry…", "Discard…")
		v.logged(`action=discard consumer=billing state=dead reason="permanent error"`, `note="ann: test data" changed=2`)
		v.get("?view=key&key=3|paid").shows(ok, "Discarded", "Note ann: test data")
		v.get("?view=confirm&action=retry&id=4").shows(ok, "Nothing to retry")
		v.send(http.MethodPost, "?view=confirm&action=retry&id=4", nil).shows(ok, "Retried 0 messages.", "Skipped 1")
	})
}

func TestActionsAreRefused(t *testing.T) {
	t.Parallel()
	s := newShop(t, openPostgres(t))
	s.fail(t, event("1", "paid"), errors.New("failed"))
	const retry = "?view=confirm&action=retry&id=1"

	anonymous := s.open(t, inboxui.Config{AllowActions: true})
	anonymous.header.Del("User")
	anonymous.get("?view=failures").shows(http.StatusForbidden, "signed in").lacks("failed")
	anonymous.send(http.MethodPost, retry, nil).shows(http.StatusForbidden, "signed in")
	v := s.open(t, inboxui.Config{})
	v.get("?view=failures").shows(ok, "Read-only").lacks("Retry…").click("permanent").lacks("Retry…").click("Message 1").lacks("Retry…")
	v.get(retry).shows(http.StatusForbidden, "read-only")
	v.send(http.MethodPost, retry, nil).shows(http.StatusForbidden, "read-only")
	v.send(http.MethodPost, "?view=resolve&consumer=c&key=k&step=s", nil).shows(http.StatusForbidden, "read-only")
	v = s.open(t, inboxui.Config{AllowActions: true, TrustedOrigins: []string{"https://admin.test"}})
	for name, value := range map[string]string{"Sec-Fetch-Site": "same-site", "Origin": "https://other.test"} {
		v.header.Set(name, value)
		v.send(http.MethodPost, retry, nil).shows(http.StatusForbidden, "another site")
		v.header.Del(name)
	}
	v.send(http.MethodPut, retry, nil).shows(http.StatusMethodNotAllowed)
	v.send(http.MethodPost, "?view=confirm&action=retry&state=dead&before=9000000000000000", nil).shows(http.StatusBadRequest, `needs the parameter "id"`)
	v.get(retry).shows(ok, "Retry 1 message?").click("Cancel").shows(ok, "Dead letter:")

	v.header.Set("Origin", "https://admin.test")
	v.get(retry).submit().shows(ok, "Retried 1 message")
}

// The call of an HTTP request has no dead letter.
func TestResolveCallOfRequest(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		keys, err := idempotency.New(s.store, "payments", &idempotency.Config{SharedKeys: true, Mode: idempotency.Leased, Logger: quiet})
		noError(t, err)
		calls := 0
		payments := keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var receipt string
			if err := pipeline.Do(r.Context(), keys, func(ctx context.Context, run *pipeline.Run[*sql.Tx]) (err error) {
				receipt, err = run.Call(ctx, "charge", func(context.Context, pipeline.Step) (string, error) {
					calls++
					return "", errors.New("gateway timeout")
				}, &pipeline.CallOptions[string]{Request: "secret card"})
				return err
			}); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			fmt.Fprint(w, receipt)
		}))
		pay := func(wantStatus, wantCalls int, wantBody string) {
			t.Helper()
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pay", nil)
			r.Header.Set("Idempotency-Key", "k1")
			if payments.ServeHTTP(w, r); w.Code != wantStatus || calls != wantCalls || w.Body.String() != wantBody {
				t.Fatalf("status %d after %d calls: %s", w.Code, calls, w.Body)
			}
		}
		v := s.open(t, inboxui.Config{AllowActions: true})

		pay(http.StatusServiceUnavailable, 1, "")
		form := v.get("?view=calls").shows(ok, "k1|POST|/pay", "gateway timeout", "payments", "charge").click("Resolve").shows(ok, "Correlation id").lacks("secret")
		form.submit().shows(http.StatusBadRequest, "Choose whether")
		form.submit("outcome", "happened", "result", "{").shows(http.StatusBadRequest, "must be JSON")
		form.submit("outcome", "not-happened").shows(ok, "Recorded the outcome", "Step charge: has not happened")

		pay(http.StatusServiceUnavailable, 2, "")
		form.submit("outcome", "not-happened").shows(http.StatusConflict, "made again after you opened the form")
		v.get("?view=search&q=k1").click("k1").shows(ok, "stopped before the end").lacks("secret").click("Resolve").
			submit("outcome", "happened", "result", `"secret receipt"`).shows(ok, "Step charge: an operator recorded that it happened").lacks("secret")
		pay(http.StatusOK, 2, "secret receipt")

		form.submit("outcome", "happened").shows(http.StatusNotFound, "not open")
		v.get("?view=calls").shows(ok, "No pipeline call is waiting")
		v.get("?view=key&key=k1|POST|/pay").shows(ok, "Answered 20", "over HTTP are not counted")
		v.logged("user=ann action=resolve consumer=payments", "step=charge happened=true changed=1", "inboxui: action failed")
		if strings.Contains(v.log.String(), "secret") {
			t.Errorf("the log has a result:\n%s", v.log)
		}
	})
}

func TestPagesGuardAgainstSlips(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	noError(t, s.store.Migrate(t.Context()))
	s.fail(t, event("4803", "paid"), errors.New("no such card"))
	s.fail(t, event("4804", "paid"), errors.New("no such card"))
	s.leaveCallOpen(t, "", "1")
	v := s.open(t, everything)

	for _, view := range []string{"failures", "messages"} {
		v.get("?key=4803&view="+view).shows(ok, "Similar keys").click("4803|paid").shows(ok, "no such card").lacks("Similar keys")
	}

	v.get("?view=confirm&action=discard&all=1").lacks("unknown outcome")
	_, err := s.db.ExecContext(t.Context(), "update inbox_parked set reason = 'needs reconciliation' where id = 1")
	noError(t, err)
	v.get("?view=confirm&action=discard&all=1").shows(ok, "1 open call of unknown outcome").submit("limit", "2", "note", "test")
	v.get("?view=actions").shows(ok, "discard 2 messages").lacks("4803|paid").click("2 messages").shows(ok, "4804|paid", "4803|paid")

	form := v.get("?view=calls").click("Resolve")
	form.submit("outcome", "happened", "result", " ").shows(http.StatusBadRequest, "choose an empty result")
	form.submit("outcome", "happened", "result", "1", "empty", "on").shows(http.StatusBadRequest, "not both")
	form.submit("outcome", "happened", "empty", "on").shows(ok, "Recorded the outcome", "with an empty result")
}

func TestRetryLeavesOutOvertaken(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		s.fail(t, event("1", "paid"), errors.New("charge failed"))
		_, err := s.db.ExecContext(t.Context(), `update inbox_parked set overtaken = true`)
		noError(t, err)
		v := s.open(t, inboxui.Config{AllowActions: true, AllowCorrections: true, ShowBodies: true})
		v.get("?view=correct&id=1").shows(ok, "has overtaken this one").lacks("Save and retry").
			submit("body", string(event("1", "paid").Body)+" ", "note", "a typo").shows(ok, "was not retried", "(overtaken)", "or else discard it")
		v.get("?view=messages").shows(ok, "1|paid overtaken")
		v.get("?view=search&q=1").shows(ok, "1 dead letter 1 overtaken").click("1|paid").shows(ok, "(overtaken)", "Corrected by ann").lacks("and retried").
			click("Retry…").shows(ok, "Retry 1 message?", "run after the later messages")
		v.get("?view=confirm&action=retry&id=1").shows(ok, "Nothing to retry", "has overtaken").
			click("Include the overtaken dead letters").shows(ok, "Retry 1 message?", "run after the later messages").
			submit().shows(ok, "Retried 1 message.")
	})
}
