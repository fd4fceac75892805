package keyfunc

import (
	"testing"

	"github.com/ackafter/ackafter/broker"
)

func TestNullParentIsAbsent(t *testing.T) {
	t.Parallel()
	row := First(JSON("after.row.id"), JSON("before.id"))
	for _, after := range []string{`null`, `{"row":null}`, `{}`} {
		if key := mustKey(t, row, jsonBody(`{"before":{"id":7},"after":`+after+`}`)); key != "7" {
			t.Errorf("after = %s: key %q, want 7", after, key)
		}
	}
	wantError(t, row, jsonBody(`{"before":{"id":7},"after":{"row":{"id":null}}}`), ErrInvalid, "null")
	wantError(t, row, jsonBody(`{"before":{"id":7},"after":null,"after":{"row":{"id":8}}}`), ErrInvalid, "repeated")
}

func TestByteOrderMarkIsIgnored(t *testing.T) {
	t.Parallel()
	const body = `{"specversion":"1.0","source":"shop","id":"A1"}`
	for _, f := range []Func{JSON("id"), CloudEvents()} {
		clean, marked := structured("application/cloudevents+json", body), structured("application/cloudevents+json", "\ufeff"+body)
		if got, want := mustKey(t, f, marked), mustKey(t, f, clean); got != want {
			t.Errorf("%s: key %q, want %q", f.Definition(), got, want)
		}
	}
}

func TestSchemaHeaderReplacesThePrefix(t *testing.T) {
	t.Parallel()
	with := func(body string) *broker.Message {
		m := headers("__value_schema_id", "\x010123456789abcdef", "event", "E1")
		m.Body = []byte(body)
		return m
	}
	for _, frame := range []Frame{ConfluentFrame(), ConfluentProtobufFrame()} {
		for _, body := range []string{"\x00\x0eorder-7", "\x02", ""} {
			if m, err := frame.Strip(with(body)); err != nil || string(m.Body) != body {
				t.Errorf("%s of %q: %+v, %v", frame.Definition(), body, m, err)
			}
		}
	}
	framed := Unwrap(ConfluentFrame(), JSON("id"))
	for _, c := range []struct {
		f    Func
		want string
	}{
		{framed, "A1"},
		{First(framed, Header("absent")), "A1"},
		{First(framed, Header("event")), "E1"}, // the released key
	} {
		if key := mustKey(t, c.f, with(`{"id":"A1"}`)); key != c.want {
			t.Errorf("%s: key %q, want %q", c.f.Definition(), key, c.want)
		}
	}
}
