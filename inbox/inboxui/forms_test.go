package inboxui_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestFormsKeepTheirInput(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	noError(t, s.store.Migrate(t.Context()))
	s.handle(t, event("1", "paid"))
	s.fail(t, event("2", "paid"), errors.New("no such card"))
	s.leaveCallOpen(t, "", "3")
	v := s.open(t, everything)
	has := func(p page, markup ...string) {
		t.Helper()
		for _, want := range append(markup, `role="alert"`) {
			if !strings.Contains(p.Body.String(), want) {
				t.Errorf("%s lacks %s:\n%s", p.url, want, p.Body)
			}
		}
		p.lacks("inboxadmin", "parameter")
	}
	const bad, note = http.StatusBadRequest, `name="note" value="my words"`
	has(v.get("?view=pause&consumer=billing").submit("for", "soon", "note", "my words").shows(bad, "must be empty, or a duration"), `value="soon"`, note)
	has(v.get("?view=confirm&action=retry&all=1").submit("limit", "0", "note", "my words").shows(bad, "Retry 1 message?"), `value="0"`, note)
	has(v.get("?view=correct&id=1").submit("body", "[my edit]", "note", "my words").shows(http.StatusConflict, "no valid key", "[my edit]"), note)
	has(v.get("?view=calls").click("Resolve").submit("outcome", "happened", "result", "[1,", "note", "my words").shows(bad, "must be JSON", "[1,"), "required checked", note)
	has(v.get("?view=failures&error=card&since=soon").shows(bad, "Filter"), `value="card"`, `value="soon"`)
	has(v.get("?view=actions&until=soon").shows(bad, "Filter"), `value="soon"`)
	has(v.get("?view=search&q=4711&consumer=biling").shows(http.StatusNotFound, "no such consumer"), `value="4711"`, `value="biling"`)

	v.get("?view=confirm&action=retry&list="+url.QueryEscape("?view=messages&error=card")).shows(ok, "Select at least one message", "2|paid").lacks("parameter")
	v.get("?view=outbox-confirm&action=discard&list="+url.QueryEscape("?state=scheduled")).shows(ok, "Select at least one message", "No message is scheduled")
	v.get("?view=confirm&action=retry&id=1&list=x").submit().shows(ok, "Retried 1 message.")
}
