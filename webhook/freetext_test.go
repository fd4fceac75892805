package webhook_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func TestSeparatorWithoutFreeText(t *testing.T) {
	t.Parallel()
	const runs, dead = "200 first_attempt", "200 dead"
	const abc = "{json:a}:{json:b}:{json:c}"
	const inB = `{"a":"w","b":"x:y","c":"z"}`
	a := keyfunc.JSON("a")
	for name, row := range map[string]struct {
		signed     string
		id         keyfunc.Func
		body, want string
	}{
		"after the id":          {abc, a, inB, runs},
		"before the id":         {abc, keyfunc.JSON("c"), inB, runs},
		"within a joined id":    {abc, keyfunc.Prefix("p", keyfunc.Join(a, keyfunc.JSON("c"))), inB, runs},
		"with a content id":     {abc, webhook.ContentID("sent"), inB, runs},
		"in a form":             {"{form:a}:{form:b}", keyfunc.Form("a"), "a=w&b=x%3Ay", runs},
		"in the last equal run": {abc, keyfunc.JSON("b"), `{"a":"w","b":"x","c":"y:z"}`, runs},
		"in the other run":      {abc, keyfunc.JSON("b"), `{"a":"w:x","b":"y","c":"z"}`, dead},
		"in the id":             {abc, keyfunc.JSON("b"), inB, dead},
		"in the id of a form":   {"{form:a}:{form:b}", keyfunc.Form("b"), "a=w&b=x%3Ay", dead},
		"in the id's fallback":  {abc, keyfunc.First(a, keyfunc.JSON("b")), inB, dead},
		"in the id's object":    {abc, keyfunc.JSON("b.id"), `{"b":{"id":1}}`, dead},
		"with an opaque id":     {abc, keyfunc.Custom("a", a.Key), inB, dead},
		"that names a field":    {"{json:a}&b={json:b}", a, `{"a":"w","b":"x&b=y"}`, dead},
		"with unseparated ones": {"{json:a}{json:c}:{json:b}", a, inB, dead},
		"with a date header":    {"{json:b}:{json:c}:{json:a}:{header:Content-Type}", a, inB, dead},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, nil, inbox.Config{})
			d := s.declare(webhook.Sender{Proof: webhook.HMAC{Header: "S", Signed: row.signed}, ID: row.id}, webhook.Config{})
			s.want(d.send(row.body, "Content-Type", "text/plain"), row.want)
		})
	}
}

// The fields are those of Adyen's signature, in which the id's field m lies between two that the id does not read.
func TestEverySplitOfASignedTextHasOneID(t *testing.T) {
	t.Parallel()
	names := []string{"p", "o", "m", "r", "v", "e"}
	proof := webhook.HMAC{Header: "S", Signed: "{json:" + strings.Join(names, "}:{json:") + "}"}
	const text = "P::Shop:Other:7:100:PAID"
	s := newShop(t, nil, inbox.Config{})
	d := s.declare(webhook.Sender{Proof: proof, ID: keyfunc.JSON("p", "m", "e")}, webhook.Config{})
	words := strings.Split(text, ":")
	for joined := range names {
		var members []string
		for i, name := range names {
			value := words[i]
			if i == joined {
				value += ":" + words[i+1]
			} else if i > joined {
				value = words[i+1]
			}
			members = append(members, fmt.Sprintf("%q:%q", name, value))
		}
		serve(d.handler, jsonRequest(t.Context(), "{"+strings.Join(members, ",")+"}", "S", sigOf(text)))
	}
	s.charged(`P\|Shop\|PAID`)
}

func TestOneWarningAboutFreeText(t *testing.T) {
	t.Parallel()
	for freeText, want := range map[string]int{"": 1, "{event:note}": 0} {
		var log bytes.Buffer
		s := newShop(t, nil, inbox.Config{})
		proof := webhook.HMAC{Field: "event:sig", Signed: "{event:id}:{event:note}", FreeText: freeText}
		d := s.declare(webhook.Sender{Proof: proof, Events: "."}, webhook.Config{Logger: logTo(&log)})
		s.want(d.send(`[{"id":"A","note":"plain"}]`), "200 first_attempt")
		if log.Len() > 0 {
			t.Errorf("an event without a separator logs %s", &log)
		}
		s.want(d.send(`[{"id":"B","note":"order:7"},{"id":"C"}]`), "200 first_attempt")
		s.want(d.send(`[{"id":"D","note":"order:8"}]`), "200 first_attempt")
		text := log.String()
		if strings.Count(text, "FreeText") != want || strings.Count(text, "field={event:note}") != want || strings.Contains(text, "order:") {
			t.Errorf("FreeText %q: want %d warnings without a value: %s", freeText, want, text)
		}
	}
}
