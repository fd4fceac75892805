package wire

import (
	"bytes"
	"encoding/binary"
	"net"
	"sync/atomic"

	"github.com/segmentio/kafka-go/protocol"
)

// GroupConn returns a connection that corrects two requests of kafka-go's ConsumerGroup:
//
//   - Metadata allows the broker to create topics, which would bring back a deleted one.
//   - JoinGroup labels subscriptions as version 1 but writes the fields of version 0. The
//     broker parses them in a group of the consumer protocol, and would reject the member.
//
// It also corrects the response to JoinGroup, see trimSubscriptions.
//
// If topics are given, Metadata asks for no others. As the leader, kafka-go asks for those of all members,
// and would assign nothing if it may not describe one of them.
//
// One goroutine at a time may write to it, and one may read. A request is sent once it is complete.
func GroupConn(nc net.Conn, topics ...string) net.Conn { return &groupConn{Conn: nc, topics: topics} }

type groupConn struct {
	net.Conn
	topics  []string
	pending []byte                      // an incomplete request
	join    atomic.Pointer[joinRequest] // the last one; kafka-go sends one at a time

	arrived bytes.Buffer // an incomplete response
	unread  []byte       // the rest of a complete one
}

// Write implements net.Conn.
func (c *groupConn) Write(b []byte) (int, error) {
	c.pending = append(c.pending, b...)
	for {
		r := &reader{b: c.pending}
		request := r.take(int(r.int32()))
		if r.err != nil {
			return len(b), nil //nolint:nilerr // The rest of the request comes with the next call.
		}
		c.correct(request)
		request = c.withOwnTopics(request)
		size := binary.BigEndian.AppendUint32(nil, uint32(len(request))) //nolint:gosec // requests are small
		if _, err := c.Conn.Write(append(size, request...)); err != nil {
			return 0, err
		}
		c.pending = r.b
	}
}

// withOwnTopics replaces the topics of a Metadata request with c.topics. It returns any other request unchanged.
func (c *groupConn) withOwnTopics(request []byte) []byte {
	r := &reader{b: request}
	key := protocol.ApiKey(r.int16())
	version := r.int16()
	const firstFlexibleVersion = 9
	if key != protocol.Metadata || version >= firstFlexibleVersion || len(c.topics) == 0 {
		return request
	}
	r.int32()  // correlation id
	r.string() // client id
	changed := bytes.Clone(request[:len(request)-len(r.b)])
	for range r.length() {
		r.string()
	}
	changed = binary.BigEndian.AppendUint32(changed, uint32(len(c.topics))) //nolint:gosec // requests are small
	for _, topic := range c.topics {
		changed = appendString(changed, topic)
	}
	return append(changed, r.b...)
}

// correct changes a request in place. It knows the versions that kafka-go sends.
func (c *groupConn) correct(request []byte) {
	r := &reader{b: request}
	key := protocol.ApiKey(r.int16())
	version := r.int16()
	correlationID := r.int32()
	r.string() // client id
	switch {
	case key == protocol.Metadata && 4 <= version && version <= 7:
		request[len(request)-1] = 0 // allow_auto_topic_creation
	case key == protocol.JoinGroup && 1 <= version && version <= 4:
		c.join.Store(&joinRequest{correlationID, version})
		r.string() // group
		r.int64()  // session and rebalance timeouts
		r.string() // member
		r.string() // protocol type
		for range r.length() {
			r.string() // assignor
			if subscription := r.take(int(r.int32())); len(subscription) >= 2 {
				binary.BigEndian.PutUint16(subscription, 0)
			}
		}
	}
}
