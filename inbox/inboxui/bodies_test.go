package inboxui_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxui"
)

func TestNoPageShowsHiddenBodies(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	noError(t, s.store.Migrate(t.Context()))
	s.handle(t, event("1", "paid"))
	s.leaveCallOpen(t, "", "4")
	for _, order := range []string{"2", "3"} {
		m := event(order, "paid")
		m.Key, m.Headers = []byte("secret key"), broker.Headers{{Name: "secret-name", Value: []byte("secret value")}}
		s.fail(t, m, errors.New("no such card"))
	}
	second, err := s.admin.GetParked(t.Context(), 2)
	noError(t, err)
	noError(t, s.admin.As("jo", "typo").Correct(t.Context(), second, append(second.Message.Body, ' ')))
	_, err = s.db.ExecContext(t.Context(), `update inbox_parked set lane = cast('secret lane' as blob);
update inbox_steps set request = cast('"secret request"' as blob);
insert into inbox_notices values ('n1', 'shipping', 'label', 'c0ffee', 1);
insert into inbox_outbox (destination, lane, message_id, broker_key, headers, body, created_at) select 'mail', 1, 'm', broker_key, headers, body, 1 from inbox_parked;
insert into inbox_scheduled (destination, lane, message_id, broker_key, headers, body, created_at, due_at) select 'mail', 1, 'm', broker_key, headers, body, 1, 1 from inbox_parked;
insert into inbox_scheduled (destination, lane, message_id, timer_id, broker_key, headers, body, created_at, due_at)
select 'job:expiry', 1, 'j', '1', cast('1' as blob), headers, body, 1, 9000000000000000 from inbox_parked where id = 1`)
	noError(t, err)

	// reveals means that the page has a secret with ShowBodies, and refused that it needs that setting.
	pages := map[string]struct {
		queries          []string
		reveals, refused bool
	}{
		"":               {queries: []string{""}},
		"pause":          {queries: []string{"consumer=billing"}},
		"resume":         {queries: []string{"consumer=billing"}},
		"retire":         {queries: []string{"consumer=billing"}},
		"search":         {queries: []string{"q=1", "q=2"}},
		"key":            {queries: []string{"key=1|paid", "key=3|paid", "key=4|paid"}, reveals: true},
		"failures":       {queries: []string{"", "state=retry"}},
		"messages":       {queries: []string{"", "state=retry", "key=2"}},
		"message":        {queries: []string{"id=1", "id=2"}, reveals: true},
		"body":           {queries: []string{"id=1"}, reveals: true, refused: true},
		"correct":        {queries: []string{"id=1"}, reveals: true, refused: true},
		"confirm":        {queries: []string{"action=discard&id=1", "action=retry&all=1"}},
		"calls":          {queries: []string{""}},
		"resolve":        {queries: []string{"consumer=shipping&key=4|paid&step=label"}, reveals: true},
		"dismiss":        {queries: []string{"notice=n1"}},
		"timers":         {queries: []string{""}},
		"timer":          {queries: []string{"action=cancel&job=expiry&timer=1&due=9000000000000000"}},
		"outbox":         {queries: []string{"", "state=scheduled"}, reveals: true},
		"outbox-body":    {queries: []string{"id=1", "id=1&state=scheduled"}, reveals: true, refused: true},
		"outbox-confirm": {queries: []string{"action=discard&id=1"}, reveals: true},
		"actions":        {queries: []string{"", "key=3|paid", "of=1"}},
	}
	hidden, shown := s.open(t, inboxui.Config{AllowActions: true, Timeout: time.Minute}), s.open(t, everything)
	for view := range inboxui.ViewNames {
		p, status := pages[view], ok
		if p.queries == nil {
			t.Errorf("the view %q needs a row", view)
		}
		if p.refused {
			status = http.StatusForbidden
		}
		for _, query := range p.queries {
			query = "?view=" + view + "&" + query
			hidden.get(query).shows(status).lacks("secret")
			if reveals := strings.Contains(shown.get(query).shows(ok).Body.String(), "secret"); reveals != p.reveals {
				t.Errorf("%s with ShowBodies has a secret: %t", query, reveals)
			}
		}
	}
	shown.get("?view=outbox-confirm&action=discard&id=1").click("Download the body").shows(ok, "secret card")
	shown.get("?view=outbox-body&id=9").shows(http.StatusNotFound)
	shown.get("?view=outbox-body").shows(http.StatusBadRequest)
}
