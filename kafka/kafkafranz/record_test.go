package kafkafranz

import (
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// decoded returns franz-go's record for a batch with a timestamp and attributes.
func decoded(millis int64, attributes int16) *kgo.Record {
	const batchPrefix = 12
	record := kmsg.Record{Length: 6}
	batch := kmsg.RecordBatch{Magic: 2, Attributes: attributes, FirstTimestamp: millis, MaxTimestamp: millis, NumRecords: 1, Records: record.AppendTo(nil)}
	batch.Length = int32(len(batch.AppendTo(nil)) - batchPrefix)
	response := &kmsg.FetchResponseTopicPartition{RecordBatches: batch.AppendTo(nil)}
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{DisableCRCValidation: true}, response, nil, nil)
	return fetched.Records[0]
}

func TestRecordTime(t *testing.T) {
	t.Parallel()
	const now, endOf9999, appendTime = 1_750_000_000_123, 253_402_300_799_999, 1 << 3
	for _, millis := range []int64{1, now, endOf9999, now * 1000, 1<<57 - 1} {
		if got := copyRecord(decoded(millis, 0)); got.Time.UnixMilli() != millis || got.AppendTime {
			t.Errorf("%d became %+v", millis, got)
		}
	}
	for _, millis := range []int64{-1, time.Time{}.UnixMilli(), math.MaxInt64} {
		if got := copyRecord(decoded(millis, 0)).Time; !got.IsZero() {
			t.Errorf("%d became %v, want no time", millis, got)
		}
	}
	if !copyRecord(decoded(now, appendTime)).AppendTime {
		t.Error("the broker's time passes for the producer's")
	}
}
