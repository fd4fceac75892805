package dialect

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFastPathReturnsAfterAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var f FastPath
		wantOffFor := func(d time.Duration) {
			t.Helper()
			f.Suspend()
			f.Suspend() // another worker, in the same outage
			<-time.After(d - 1)
			early := f.IsOn()
			<-time.After(1)
			if early || !f.IsOn() {
				t.Fatalf("the suspension did not last %v", d)
			}
		}
		wantOffFor(firstSuspension)
		wantOffFor(2 * firstSuspension)
		f.Worked()
		wantOffFor(firstSuspension)

		f.Disable()
		f.Worked()
		f.Suspend()
		<-time.After(24 * time.Hour)
		if f.IsOn() {
			t.Error("a disabled fast path is on again")
		}
	})
}
