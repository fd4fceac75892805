package wire

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// joinRequest identifies a JoinGroup request.
type joinRequest struct {
	correlationID int32
	version       int16
}

// Read implements net.Conn. It passes a response on once it is complete.
func (c *groupConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		if err := c.readResponse(); err != nil {
			return 0, err
		}
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// readResponse sets c.unread. After a timeout it can be called again.
func (c *groupConn) readResponse() error {
	if err := c.fill(sizeHead); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(c.arrived.Bytes())
	if size > maxResponse {
		return fmt.Errorf("the broker announces a response of %d bytes, the limit is %d", size, maxResponse)
	}
	if err := c.fill(sizeHead + int(size)); err != nil {
		return err
	}
	c.unread = c.arrived.Next(c.arrived.Len())
	if join := c.join.Load(); join != nil {
		c.unread = trimSubscriptions(c.unread, *join)
	}
	return nil
}

// fill reads until n bytes have arrived. The buffer grows with the data, not with the announced size.
func (c *groupConn) fill(n int) error {
	_, err := io.CopyN(&c.arrived, c.Conn, int64(max(n-c.arrived.Len(), 0)))
	return err
}

// trimSubscriptions cuts each member's subscription in the response to join down to the fields of version 0. The leader
// of a group gets them all. kafka-go rejects the further fields that other clients send, and the whole group would then
// wait for another leader. Any other response, and a malformed one, is returned as it is.
func trimSubscriptions(response []byte, join joinRequest) []byte {
	r := &reader{b: response[sizeHead:]}
	if r.int32() != join.correlationID {
		return response
	}
	if join.version >= 2 {
		r.int32() // throttle time
	}
	r.int16()  // error code
	r.int32()  // generation
	r.string() // assignor
	r.string() // leader
	r.string() // this member
	members := r.length()
	trimmed := slices.Clone(response[:len(response)-len(r.b)])
	for i := 0; i < members && r.err == nil; i++ {
		trimmed = appendString(trimmed, r.string())
		subscription := fieldsOfVersion0(r.take(r.length()))
		trimmed = binary.BigEndian.AppendUint32(trimmed, uint32(len(subscription))) //nolint:gosec // at most maxResponse
		trimmed = append(trimmed, subscription...)
	}
	if r.err != nil || len(r.b) > 0 {
		return response
	}
	binary.BigEndian.PutUint32(trimmed, uint32(len(trimmed)-sizeHead)) //nolint:gosec // at most maxResponse
	return trimmed
}

// fieldsOfVersion0 cuts a subscription off after the fields of version 0. It returns a malformed one unchanged.
func fieldsOfVersion0(subscription []byte) []byte {
	r := &reader{b: subscription}
	r.int16() // version, which kafka-go ignores
	for range r.length() {
		r.string() // topic
	}
	r.take(r.length()) // user data
	return subscription[:len(subscription)-len(r.b)]
}
