package rabbitmq

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// headerUndecoded holds the bytes of a table from its first field that cannot be decoded.
	headerUndecoded = "ackafter-undecoded"
	// maxDepth limits the recursion. Tables and arrays that are nested deeper stay undecoded.
	maxDepth = 100
	// lengthBytes is the size of the length before a table, an array or a long string.
	lengthBytes = 4
)

// decodeTable decodes the fields of a table. After an error the table has the fields before the
// invalid one, and the rest in headerUndecoded: a field of an unknown type has no known length.
func decodeTable(b []byte, depth int) (amqp.Table, error) {
	if len(b) == 0 {
		return nil, nil
	}
	table := amqp.Table{}
	for r := (&fieldReader{b: b}); len(r.b) > 0; {
		rest := r.b
		name := string(r.short())
		value := r.value(depth)
		if r.err != nil {
			table[headerUndecoded] = rest
			return table, r.err
		}
		table[name] = value
	}
	return table, nil
}

// fieldReader reads AMQP's fields. After an error, its results are invalid.
type fieldReader struct {
	b   []byte
	err error
}

// take returns the next n bytes, or n zeros if there are fewer.
func (r *fieldReader) take(n int) []byte {
	if n > len(r.b) {
		r.b = nil
		r.err = io.ErrUnexpectedEOF
		return make([]byte, n)
	}
	taken := r.b[:n:n]
	r.b = r.b[n:]
	return taken
}

func (r *fieldReader) uint16() uint16 { return binary.BigEndian.Uint16(r.take(2)) }
func (r *fieldReader) uint32() uint32 { return binary.BigEndian.Uint32(r.take(4)) }
func (r *fieldReader) uint64() uint64 { return binary.BigEndian.Uint64(r.take(8)) }

// short returns bytes that follow a length of one byte.
func (r *fieldReader) short() []byte { return r.take(int(r.take(1)[0])) }

// long returns bytes that follow a length of four bytes.
func (r *fieldReader) long() []byte {
	n := r.uint32()
	if int64(n) > int64(len(r.b)) {
		r.b = nil
		r.err = io.ErrUnexpectedEOF
		return nil
	}
	return r.take(int(n))
}

// value reads a type and a value, and returns what the client library would. The types are RabbitMQ's,
// and U and L of the specification.
//
//nolint:gosec // G115: the conversions restore the signs.
func (r *fieldReader) value(depth int) any {
	switch kind := r.take(1)[0]; kind {
	case 'V':
		return nil
	case 't':
		return r.take(1)[0] != 0
	case 'b':
		return int8(r.take(1)[0])
	case 'B':
		return r.take(1)[0]
	case 's', 'U':
		return int16(r.uint16())
	case 'u':
		return r.uint16()
	case 'I':
		return int32(r.uint32())
	case 'i':
		return r.uint32()
	case 'l', 'L':
		return int64(r.uint64())
	case 'f':
		return math.Float32frombits(r.uint32())
	case 'd':
		return math.Float64frombits(r.uint64())
	case 'D':
		return amqp.Decimal{Scale: r.take(1)[0], Value: int32(r.uint32())}
	case 'T':
		return time.Unix(int64(r.uint64()), 0)
	case 'S':
		return string(r.long())
	case 'x':
		return r.long()
	case 'F', 'A':
		return decodeNested(kind, r.long(), depth+1)
	default:
		if r.err == nil {
			r.err = fmt.Errorf("unknown type of field %q", kind)
		}
		return nil
	}
}

// decodeNested returns a table (F) or an array (A), or its bytes if it cannot be decoded.
func decodeNested(kind byte, b []byte, depth int) any {
	if depth > maxDepth {
		return b
	}
	if kind == 'F' {
		if table, err := decodeTable(b, depth); err == nil {
			return table
		}
		return b
	}
	var array []any
	for r := (&fieldReader{b: b}); len(r.b) > 0; {
		array = append(array, r.value(depth))
		if r.err != nil {
			return b
		}
	}
	return array
}
