package timestamp_test

import (
	"math"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

func TestOrZero(t *testing.T) {
	t.Parallel()
	var zero time.Time
	for _, none := range []time.Time{
		zero, time.Unix(0, 0), time.Unix(-1, 0), time.UnixMilli(-1), time.Date(1970, 1, 1, 0, 0, 0, 0, time.FixedZone("", -5*3600)),
		time.Unix(0, zero.UnixNano()), time.Unix(zero.UnixNano(), 0), time.Unix(zero.UnixMilli(), 0), time.Unix(int64(uint32(zero.Unix())), 0),
		time.UnixMilli(int64(uint64(zero.UnixNano()) / 1e6)), time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC),
		time.Unix(math.MaxInt32, 0), time.Unix(math.MaxUint32, 0), time.Unix(math.MaxInt64, 0), time.UnixMilli(math.MaxInt64), time.Unix(math.MinInt64, 0),
	} {
		if got := timestamp.OrZero(none); !got.IsZero() {
			t.Errorf("%d became %v", none.Unix(), got)
		}
	}
	for _, some := range []time.Time{time.Now(), time.UnixMilli(1), time.Unix(1000, 0), time.Unix(1_800_000_000_000, 0)} {
		if got := timestamp.OrZero(some); !got.Equal(some) {
			t.Errorf("%v became %v", some, got)
		}
	}
}
