package inboxui_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/driver"
)

const ok = http.StatusOK

func TestWhatHappenedToAnOrder(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		v := s.open(t, inboxui.Config{})
		v.get("").shows(ok, "No consumer has run", "No message is waiting to be published", "Checks", "Read-only").
			click("Dead letters").shows(ok, "There are no dead letters").
			click("Open calls").shows(ok, "No pipeline call is waiting")

		paid := event("4711", "paid")
		paid.Source, paid.Position = "kafka:orders/3", broker.At(9007199254740993)
		paid.Headers = broker.Headers{{Name: "traceparent", Value: []byte("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")}}
		s.handle(t, paid)
		s.handle(t, event("47110", "paid"))
		s.fail(t, event("4711", "shipped"), errors.New("no such address"))
		noError(t, s.store.SaveReplays(t.Context(), driver.ReplayReport{
			Consumer: "billing", Keys: []driver.KeyReplays{{MessageKey: "4711|paid", Count: 2, Source: "kafka:replay/0"}},
		}))
		other := &broker.Message{Body: []byte(`{"order":"4711","event":"paid","card":"another","coupon":1}`)}
		_, conflict := s.billing.Process(t.Context(), other)
		_, err := s.billing.Park(t.Context(), other, conflict)
		noError(t, err)

		v.get("").shows(ok, "billing", "2 handled", "Parked 0", "Dead letters 2", "kept 7d")
		found := v.get("?view=search&q=+4711%0A").shows(ok, "4711|paid billing handled 1 dead letter", "4711|shipped billing 1 dead letter").lacks("47110")
		found.click("Show all that begin").shows(ok, "47110|paid", "4711|paid")
		found.click("4711|paid").shows(ok, "Handled", "Instance billing-1", "kafka:orders/3 at position 9007199254740993",
			"Trace id 0af7651916cd43dd8448eb211c80319c", "Result 16 B, hidden", "The key is kept until").
			shows(ok, "2 duplicates skipped", "kafka:replay/0").shows(ok, "Conflict", "Differing fields changed: card; added: coupon")
		found.click("4711|shipped").shows(ok, "Dead letter: permanent error", "no such address", "no record of handling").
			click("Search all keys that begin with 4711").shows(ok, "4711|paid", "4711|shipped")
		v.get("?view=search&q=4711&consumer=biling").shows(http.StatusNotFound, "no such consumer", `"billing"`)
		v.get("?view=search&q=4711&tenant=zeta").shows(ok, "No key begins with 4711", "billing json:order,event")
		v.get("?view=key&key=4711").shows(http.StatusNotFound, "There is no record of this key", "4711|paid", "4711|shipped")
	})
}

func TestPaging(t *testing.T) {
	t.Parallel()
	s := newShop(t, openPostgres(t))
	for i := range 51 {
		s.fail(t, event(fmt.Sprint("A", 100+i), "paid"), fmt.Errorf("charge %d failed", i))
	}
	v := s.open(t, inboxui.Config{})
	for _, first := range []page{v.get("?view=search&q=A"), v.get("?view=failures").shows(ok, "charge 50 failed 51 billing").click("permanent error")} {
		first.shows(ok, "A100|paid", "A149|paid").lacks("A150").click("Next page").shows(ok, "A150|paid").lacks("A148", "Next page")
	}
}

func TestBodies(t *testing.T) {
	t.Parallel()
	s := newShop(t, openPostgres(t))
	s.handle(t, event("1", "paid"))
	m := &broker.Message{
		Key: []byte("secret key"), Headers: broker.Headers{{Name: "secret name", Value: []byte("secret value")}, {Name: "binary", Value: []byte{0xff}}},
		Body: []byte(`{"order":"2","event":"paid","card":"secret <b>card</b>","id":9007199254740993}`),
	}
	binary := bytes.Repeat([]byte{0, 0xfe}, 1<<19)
	for _, body := range [][]byte{m.Body, binary, bytes.Repeat([]byte("€"), 1<<19), []byte(strings.Repeat("[", 9000) + strings.Repeat("]", 9000))} {
		m.Body = body
		s.fail(t, m, errors.New("a \x1b[2J\u202e b"))
	}

	hidden := s.open(t, inboxui.Config{AllowActions: true})
	for _, query := range []string{"?view=key&key=1|paid", "?view=key&key=2|paid", "?view=message&id=1", "?view=messages", "?view=confirm&action=retry&id=1"} {
		hidden.get(query).shows(ok).lacks("secret", "\x1b", "\u202e")
	}
	hidden.get("?view=message&id=1").shows(ok, `a \x1b[2J\u202e b`, "Body 78 B, hidden", "2 headers not shown")
	hidden.get("?view=body&id=1").shows(http.StatusForbidden, "ShowBodies").lacks("secret")

	shown := s.open(t, inboxui.Config{ShowBodies: true})
	shown.get("?view=key&key=1|paid").shows(ok, "secret receipt")
	shown.get("?view=message&id=1").shows(ok, "secret key", `"card": "secret <b>card</b>", "id": 9007199254740993`, "secret name 12 B secret value", "00000000 ff")
	for id, want := range map[int]string{2: "1.0 MiB, binary, only the beginning is shown 00000000 00 fe", 3: "1.5 MiB, only the beginning is shown €€", 4: "shown [[[["} {
		if p := shown.get(fmt.Sprint("?view=message&id=", id)).shows(ok, want); p.Body.Len() > 32<<10 {
			t.Errorf("the page of message %d has %d bytes", id, p.Body.Len())
		}
	}
	file := shown.get("?view=message&id=2").click("Download")
	if h := file.Header(); !bytes.Equal(file.Body.Bytes(), binary) || h.Get("Content-Type") != "application/octet-stream" || !strings.HasPrefix(h.Get("Content-Disposition"), "attachment") {
		t.Errorf("a download of %d bytes: %v", file.Body.Len(), h)
	}
}
