package consume

import (
	"strconv"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// NewRecord converts a fetched record. It needs no lock.
func (p *Partition) NewRecord(r *wire.Record) *Record {
	RestoreTime(r)
	var few [256]byte
	names := append(append(few[:0], p.name...), '/')
	names = strconv.AppendInt(names, r.Offset, 10)
	end := len(names)
	if !p.inflight.partitionLanes {
		names = AppendKeyLane(names, p.name, r.Key)
	}
	id := string(names)
	lane := p.name
	if !p.inflight.partitionLanes {
		id, lane = id[:end], id[end:]
	}
	rec := &Record{lane: lane, size: r.Size()}
	rec.Message = broker.Message{
		ID:       id,
		Source:   p.source,
		Position: broker.At(r.Offset),
		Key:      r.Key,
		Headers:  r.Headers,
		Body:     r.Value,
		Time:     r.Time,
	}
	return rec
}
