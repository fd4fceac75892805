package driver

import (
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/keyfunc"
)

// This file has what the outbox, the consumer and the stores share about the jobs of App.Job.

// JobKey wraps the key function of a keyed job. It tells the consumer to keep each job's arguments with its key.
type JobKey struct {
	keyfunc.Func
	// Tenancy says whether the job reads a tenant from its arguments.
	Tenancy Tenancy
}

// The headers in which a job's message names its Cause. They are a stored format. The key may hold the path of a request,
// so these headers must not leave the service.
const (
	HeaderCauseConsumer = "ackafter-cause-consumer"
	HeaderCauseKey      = "ackafter-cause-key"
)

// Cause names the message or request whose handler has added a job. The zero value means none.
type Cause struct {
	Consumer string
	// MessageKey is in its stored form.
	MessageKey string
}

// CauseOf returns the cause of a job's message. It returns the zero Cause for any other message, whose sender could have
// set the headers.
func CauseOf(m *broker.Message) Cause {
	if _, isJob := JobOf(m.Source); !isJob {
		return Cause{}
	}
	consumer, _ := m.Headers.Get(HeaderCauseConsumer)
	key, _ := m.Headers.Get(HeaderCauseKey)
	return Cause{string(consumer), string(key)}
}

// Headers returns the headers from which CauseOf reads c.
func (c Cause) Headers() broker.Headers {
	if c.MessageKey == "" {
		return nil
	}
	return broker.Headers{{Name: HeaderCauseConsumer, Value: []byte(c.Consumer)}, {Name: HeaderCauseKey, Value: []byte(c.MessageKey)}}
}
