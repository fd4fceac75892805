package intake_test

import (
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/intake"
)

// Commands and consumers of different releases read these texts.
func TestStoredForms(t *testing.T) {
	t.Parallel()
	const stored = `{"lanes":"header:order","framing":1,"unwrap_sns":true,"longest_ns":40000000000,"polls":true,"unordered":true,"dead_blocks":true,"leases":true}`
	want := intake.Report{
		Source:  intake.Source{Lanes: intake.ByHeader + "order", Framing: 1, UnwrapSNS: true},
		Longest: 40 * time.Second, Polls: true, Unordered: true, DeadBlocks: true, Leases: true,
	}
	if got, ok := intake.Decode(stored); !ok || got != want || want.Encode() != stored {
		t.Errorf("the report reads as %+v, and is written as %s", got, want.Encode())
	}
	id := intake.IDOf("replay 5f0c9a2be1d3: not tried yet")
	if id != "5f0c9a2be1d3" || id.CarrierKey() != "invalid:5f0c9a2be1d300000000000000000000" {
		t.Errorf("the replay %q has the carriers %q", id, id.CarrierKey())
	}
}
