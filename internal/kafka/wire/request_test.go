package wire

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/segmentio/kafka-go/protocol"
)

// A record of a response costs one allocation, for the bytes that are its own, and the
// room for the records of one response is used again for those of the next.
func TestFetchAllocations(t *testing.T) { //nolint:paralleltest // AllocsPerRun counts what others allocate
	const n = 500
	b := testBatch{lastDelta: n - 1, epoch: 1}
	for i := range int64(n) {
		b.records = append(b.records, Record{Offset: i, Key: []byte("A1"), Value: bytes.Repeat([]byte("v"), 300)})
	}
	body := b.encode(t)
	q := &FetchRequest{Topic: "orders", Partition: 3, Buffer: make([]Record, 0, n)}
	per := testing.AllocsPerRun(20, func() {
		res := partitionResponse{FetchResult: &FetchResult{}, batches: body}
		err := q.fill(res)
		if err != nil || len(res.Records) != n {
			t.Fatalf("%d records, %v", len(res.Records), err)
		}
		if &res.Records[0] != &q.Buffer[:1][0] {
			t.Fatal("the room is not used")
		}
	}) / n
	if per > 1.1 {
		t.Errorf("%.2f allocations a record", per)
	}
}

// The buffer of a connection is as large as its largest response and is used again. A
// response that claims to be large gets no memory before it has come.
func TestResponseBuffer(t *testing.T) {
	t.Parallel()
	ours, theirs := net.Pipe()
	t.Cleanup(func() { _ = ours.Close(); _ = theirs.Close() })
	c := &Conn{pc: protocol.NewConn(ours, "")}
	sent := bytes.Repeat([]byte("0123456789"), 300_000)
	go func() {
		for _, n := range []int{1000, 900, len(sent), 1001, 1} {
			_, _ = theirs.Write(sent[:n])
		}
		_ = theirs.Close()
	}()
	for _, n := range []int{1000, 900, len(sent), 1001} {
		if got, err := c.read(n); err != nil || !bytes.Equal(got, sent[:n]) || cap(got) != n {
			t.Errorf("%d bytes: got %d in %d, %v", n, len(got), cap(got), err)
		}
	}
	if got, err := c.read(maxResponse); !errors.Is(err, io.ErrUnexpectedEOF) || cap(got) > maxTrusted {
		t.Errorf("%d bytes of room for what did not come, %v", cap(got), err)
	}
}

func FuzzResponses(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 2, 0, 0, 0, 1}, int16(11))
	f.Fuzz(func(_ *testing.T, in []byte, version int16) {
		q := &FetchRequest{Topic: "orders"}
		_, _ = q.Decode(4+(version&7), in) // must not panic or take much memory
		_, _ = ReadMetadata(in)
	})
}
