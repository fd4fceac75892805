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
	// Recurs says that the job is expected to run again for a key, because its window is short.
	Recurs bool
	// PreviousTenant is set while the job gets its first key. It returns the tenant under which a release without the key runs
	// the job, which is the tenant of its cause or its timer.
	PreviousTenant func(*broker.Message) string
}

// The headers in which a job's message names its Cause. They are a stored format. The key may hold the path of a request,
// so these headers must not leave the service.
const (
	HeaderCauseConsumer = "ackafter-cause-consumer"
	HeaderCauseKey      = "ackafter-cause-key"
)

// ResentJobID is the value of a second id header in a job that a repair has resent. It is a stored format. Release 0.9.0 would run
// such a job although it does not know its id, but finds no valid key because of that header.
const ResentJobID = "resent"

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
