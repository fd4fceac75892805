package rabbitmq

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The layout of frames in AMQP 0.9.1.
const (
	frameHead     = 7 // type, channel, size of the payload
	frameContent  = 2 // the type that has a message's properties
	frameBody     = 3
	frameEnd      = 0xce
	minFrameBytes = 4096 // every peer accepts frames of this size

	// The payload of frameContent: class, weight, size of the body, flags, properties.
	atBodySize, atFlags, atProperties               = 4, 12, 14
	flagContentType, flagContentEncoding, flagTable = 1 << 15, 1 << 14, 1 << 13
)

// tableMover is a connection that moves the header table of each incoming message to the front of its
// body, where unpackTable finds it.
//
// The client library closes the connection if a table has an unknown type of field, is too deep or too
// long, or makes its frame exceed frame_max. RabbitMQ delivers all of these, and redelivers them first
// on the next connection, until a quorum queue drops every prefetched message. The library does not look
// into a body, and the other properties always fit into the smallest frame.
type tableMover struct {
	net.Conn
	in      *bufio.Reader
	pending bytes.Buffer // what the library reads next
	through int64        // the number of bytes after pending that pass through unchanged
}

func newTableMover(conn net.Conn) *tableMover {
	return &tableMover{Conn: conn, in: bufio.NewReader(conn)}
}

// Read implements net.Conn. The library calls it from one goroutine, and not again after an error.
func (c *tableMover) Read(b []byte) (int, error) {
	if c.pending.Len() == 0 && c.through == 0 {
		if err := c.nextFrame(); err != nil {
			return 0, err
		}
	}
	if c.pending.Len() > 0 {
		return c.pending.Read(b)
	}
	n, err := c.in.Read(b[:min(int64(len(b)), c.through)])
	c.through -= int64(n)
	return n, err
}

func (c *tableMover) nextFrame() error {
	head, err := c.in.Peek(frameHead)
	if err != nil {
		return err
	}
	channel := binary.BigEndian.Uint16(head[1:])
	size := frameHead + int64(binary.BigEndian.Uint32(head[3:])) + 1
	if head[0] != frameContent {
		c.through = size
		return nil
	}
	frame, err := io.ReadAll(io.LimitReader(c.in, size)) // It allocates only as the bytes arrive.
	switch {
	case err != nil:
		return err
	case int64(len(frame)) < size:
		return io.ErrUnexpectedEOF
	case frame[size-1] != frameEnd:
		return amqp.ErrFrame
	}
	properties, table, err := cutTable(frame[frameHead : size-1])
	if err != nil {
		return err
	}
	c.addFrame(frameContent, channel, properties)
	for part := range slices.Chunk(table, minFrameBytes-frameHead-1) {
		c.addFrame(frameBody, channel, part)
	}
	return nil
}

func (c *tableMover) addFrame(kind byte, channel uint16, payload []byte) {
	b := binary.BigEndian.AppendUint16(append(c.pending.AvailableBuffer(), kind), channel)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload))) //nolint:gosec // It is part of a frame.
	c.pending.Write(append(append(b, payload...), frameEnd))
}

// cutTable removes the header table from the payload of a frameContent. It returns the table with its
// length prefix, and the remaining payload, whose body size it has raised by the table's size. A message
// without a table gets an empty one.
func cutTable(payload []byte) (rest, table []byte, err error) {
	r := &fieldReader{b: payload}
	flags := binary.BigEndian.Uint16(r.take(atProperties)[atFlags:])
	for _, flag := range []uint16{flagContentType, flagContentEncoding} {
		if flags&flag != 0 {
			r.short()
		}
	}
	before := payload[:len(payload)-len(r.b)]
	table = make([]byte, lengthBytes)
	if flags&flagTable != 0 {
		r.long()
		table = payload[len(before) : len(payload)-len(r.b)]
	}
	if r.err != nil {
		return nil, nil, errors.Join(amqp.ErrFrame, r.err)
	}
	rest = slices.Concat(before, r.b)
	binary.BigEndian.PutUint16(rest[atFlags:], flags&^flagTable)
	binary.BigEndian.PutUint64(rest[atBodySize:], binary.BigEndian.Uint64(rest[atBodySize:])+uint64(len(table)))
	return rest, table, nil
}

// unpackTable restores the headers and the body of a delivery that came through a tableMover. The
// delivery is usable after an error, which is that of decodeTable.
func unpackTable(d *amqp.Delivery) (err error) {
	r := &fieldReader{b: d.Body}
	d.Headers, err = decodeTable(r.long(), 0)
	d.Body = r.b
	return err
}
