package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/wire"
)

func TestFramingStrip(t *testing.T) {
	t.Parallel()
	const none, avro, protobuf = FramingNone, FramingConfluent, FramingConfluentProtobuf
	id := func(v string) string { return HeaderSchemaID + "=" + v + " " }
	path := func(v string) string { return HeaderSchemaPath + "=" + v + " " }
	for _, tc := range []struct {
		framing Framing
		value   string
		want    string
		headers string
	}{
		{none, "\x00\x00\x00\x00\x0c{}", "\x00\x00\x00\x00\x0c{}", ""},
		{avro, "\x00\x00\x00\x00\x0c{}", "{}", id("12")},
		{avro, "\x00\xff\xff\xff\xff{}", "{}", id("4294967295")},
		{avro, "\x00\x00\x00\x00\x0c", "", id("12")},                                        // an empty payload
		{avro, "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x00\x00\x00\x00", id("0")}, // one frame
		{avro, "", "", ""},
		{avro, "{}", "{}", ""},
		{avro, "\x01\x00\x00\x00\x0c{}", "\x01\x00\x00\x00\x0c{}", ""},
		{avro, "\x00\x00\x00\x00", "\x00\x00\x00\x00", ""}, // cut off
		{avro, "\x00", "\x00", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\x00p", "p", id("12") + path("0")},
		{protobuf, "\x00\x00\x00\x00\x0c\x02\x00p", "p", id("12") + path("0")},
		{protobuf, "\x00\x00\x00\x00\x0c\x04\x02\x00p", "p", id("12") + path("1,0")},
		{protobuf, "\x00\x00\x00\x00\x0c\x02\x80\x02p", "p", id("12") + path("128")},
		{protobuf, "\x00\x00\x00\x00\x0c\x00", "", id("12") + path("0")},
		// Broken paths: as it is, the id not taken off either.
		{protobuf, "\x00\x00\x00\x00\x0c", "\x00\x00\x00\x00\x0c", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\x01p", "\x00\x00\x00\x00\x0c\x01p", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\x04\x02", "\x00\x00\x00\x00\x0c\x04\x02", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\x02\x01p", "\x00\x00\x00\x00\x0c\x02\x01p", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\xff\xff\xff\xff\x0fp", "\x00\x00\x00\x00\x0c\xff\xff\xff\xff\x0fp", ""},
		{protobuf, "\x00\x00\x00\x00\x0c\x80", "\x00\x00\x00\x00\x0c\x80", ""},
	} {
		own := broker.Headers{{Name: "own", Value: []byte("1")}}
		r := &wire.Record{Value: []byte(tc.value), Headers: own}
		tc.framing.strip(r)
		var headers string
		for _, h := range r.Headers {
			headers += h.Name + "=" + string(h.Value) + " "
		}
		if string(r.Value) != tc.want || r.Value == nil || headers != tc.headers+"own=1 " {
			t.Errorf("framing %d of %q: got %q with %s, want %q with %s", tc.framing, tc.value, r.Value, headers, tc.want, tc.headers)
		}
		if len(own) != 1 {
			t.Error("the record's headers were changed in place")
		}
	}
	for _, f := range []Framing{none, avro, protobuf} {
		r := &wire.Record{}
		if f.strip(r); r.Value != nil || r.Headers != nil {
			t.Errorf("framing %d: null became %q with %v", f, r.Value, r.Headers)
		}
	}
}

// Whatever the bytes are: what is handed out is the end of what came, and a
// header says how much is missing at its begin.
func FuzzFraming(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x0c{}"))
	f.Add([]byte("\x00\x00\x00\x00\x0c\x04\x02\x00p"))
	f.Add([]byte("\x00\x00\x00\x00\x0c\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, value []byte) {
		for _, framing := range []Framing{FramingNone, FramingConfluent, FramingConfluentProtobuf} {
			r := &wire.Record{Value: value}
			framing.strip(r)
			id, stripped := r.Headers.Get(HeaderSchemaID)
			if !stripped {
				if !bytes.Equal(r.Value, value) || len(r.Headers) != 0 {
					t.Fatalf("framing %d: %x became %x with %v", framing, value, r.Value, r.Headers)
				}
				continue
			}
			if framing == FramingNone || r.Value == nil || !bytes.HasSuffix(value, r.Value) || value[0] != 0 ||
				string(id) != fmt.Sprint(binary.BigEndian.Uint32(value[1:])) {
				t.Fatalf("framing %d: %x became %x with id %s", framing, value, r.Value, id)
			}
			if taken := len(value) - len(r.Value); framing == FramingConfluent && taken != 5 {
				t.Fatalf("%d bytes of %x were taken", taken, value)
			}
		}
	})
}

func TestFramingLeavesBodiesWithoutPrefix(t *testing.T) {
	t.Parallel()
	const body = "\x00\x0eorder-7"
	for name, c := range map[string]struct {
		headers broker.Headers
		id      string
	}{
		"GUID in a header": {broker.Headers{{Name: "__value_schema_id", Value: []byte("\x010123456789abcdef")}}, ""},
		"id in a header":   {broker.Headers{{Name: "__value_schema_id", Value: []byte("\x00\x00\x00\x00\x0c")}}, "12"},
		"copy":             {broker.Headers{{Name: HeaderSchemaID, Value: []byte("12")}, {Name: "ackafter-source"}}, "12"},
	} {
		r := &wire.Record{Value: []byte(body), Headers: c.headers}
		FramingConfluent.strip(r)
		if id, _ := r.Headers.Get(HeaderSchemaID); string(r.Value) != body || string(id) != c.id {
			t.Errorf("%s: body %q, schema %q", name, r.Value, id)
		}
	}
}
