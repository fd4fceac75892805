package consume

import (
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/sourcelink"
)

// Framing has the values of kafka.Framing, which describes them.
type Framing int

// The framings.
const (
	FramingNone Framing = iota
	FramingConfluent
	FramingConfluentProtobuf
)

// The headers that describe a removed prefix. Package kafka documents them under the same names.
const (
	HeaderSchemaID   = "ackafter-schema-id"
	HeaderSchemaPath = "ackafter-schema-path"
)

const (
	framingMagic  = 0
	framingPrefix = 5 // the magic byte and the id
	// maxSchemaPath limits the nesting of a type, far above that of real schemas.
	maxSchemaPath = 64
)

// Strip removes the frame from a record's value. A value with a missing or invalid frame stays unchanged
// and gets no header, so the payload's reader decides whether that is an error.
func (f Framing) Strip(r *wire.Record) {
	if f == FramingNone || strippedBefore(r.Headers) {
		return
	}
	var reported broker.Headers
	if frame, found := sourcelink.SchemaHeader(r.Headers); found {
		reported, _ = f.read(frame)
	} else {
		reported, r.Value = f.read(r.Value)
	}
	if reported != nil {
		r.Headers = slices.Concat(reported, r.Headers)
	}
}

// read returns the headers for the frame that b starts with, and the rest of b.
func (f Framing) read(b []byte) (reported broker.Headers, rest []byte) {
	if len(b) < framingPrefix || b[0] != framingMagic {
		return nil, b
	}
	id := binary.BigEndian.Uint32(b[1:])
	reported = broker.Headers{{Name: HeaderSchemaID, Value: strconv.AppendUint(nil, uint64(id), 10)}}
	if f != FramingConfluentProtobuf {
		return reported, b[framingPrefix:]
	}
	path, rest, ok := readSchemaPath(b[framingPrefix:])
	if !ok {
		return nil, b
	}
	return append(reported, broker.Header{Name: HeaderSchemaPath, Value: path}), rest
}

// strippedBefore recognises the copy of a dead letter whose frame was already taken off.
// An Avro payload may start with a zero byte, and would lose five more.
func strippedBefore(headers broker.Headers) bool {
	_, stripped := headers.Get(HeaderSchemaID)
	_, copied := headers.Get("ackafter-source")
	return stripped && copied
}

// readSchemaPath parses the path to a type at the start of b: a count and that many indexes, all zigzag
// varints. A single zero means the path "0".
func readSchemaPath(b []byte) (path, rest []byte, ok bool) {
	count, n := binary.Varint(b)
	if n <= 0 || count < 0 || count > maxSchemaPath {
		return nil, nil, false
	}
	b = b[n:]
	if count == 0 {
		return []byte("0"), b, true
	}
	for i := range count {
		index, n := binary.Varint(b)
		if n <= 0 || index < 0 {
			return nil, nil, false
		}
		if i > 0 {
			path = append(path, ',')
		}
		path = strconv.AppendInt(path, index, 10)
		b = b[n:]
	}
	return path, b, true
}
