package replay

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/text/display"
)

func TestFramesAreRestored(t *testing.T) {
	t.Parallel()
	const prefix = "\x00\x00\x00\x01\x02"
	for _, framing := range framings {
		for _, m := range []*broker.Message{
			{},
			{Body: []byte("plain")},
			{Body: []byte(prefix)},
			{Body: []byte(prefix + prefix + "a payload that looks framed")},
			{Body: []byte(prefix + "\x04\x02\x00a nested type")},
			{Body: []byte(prefix), Headers: broker.Headers{{Name: "__value_schema_id", Value: []byte(prefix + "\x00")}}},
		} {
			if restored, _ := withFrame(withoutFrame(withoutFrame(m, framing), framing)); spelled(restored) != spelled(m) {
				t.Errorf("framing %d: %s becomes %s", framing, spelled(m), spelled(restored))
			}
		}
	}
}

func TestNotificationsAreRestored(t *testing.T) {
	t.Parallel()
	const snsNotification = `{"Type":"Notification","MessageId":"s1","TopicArn":"arn:aws:sns:r:1:t","Message":"{\"id\":\"done\"}","Signature":"x",` +
		`"MessageAttributes":{"a":{"Type":"String","Value":"1"},"c":{"Type":"Binary","Value":"/w=="}}}`
	b := &Engine{UnwrapSNS: true}
	whole := &broker.Message{Body: []byte(snsNotification)}
	inner := b.asConsumed(whole)
	if got := b.asProduced(&broker.Delivery{Message: inner, Tag: fileEntry{stored: whole}}, OnSQS, new(display.Notes)); got != whole {
		t.Errorf("a whole notification becomes %s", spelled(got))
	}
	rebuilt := b.asProduced(&broker.Delivery{Message: inner, Tag: fileEntry{stored: inner}}, OnSQS, new(display.Notes))
	if !json.Valid(rebuilt.Body) || len(rebuilt.Headers) > 0 || spelled(b.asConsumed(rebuilt)) != spelled(inner) {
		t.Errorf("a dead letter becomes %s", spelled(rebuilt))
	}
}

// spelled returns what a layer can change.
func spelled(m *broker.Message) string {
	return fmt.Sprintf("%q, nil: %t, %q", m.Body, m.Body == nil, m.Headers)
}
