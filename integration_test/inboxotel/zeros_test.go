package inboxotel_test

import (
	"fmt"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/internal/driver"
)

func TestSeriesStartAtZero(t *testing.T) {
	t.Parallel()
	r := newRig(t, inboxotel.Config{})
	if _, err := r.Watch(fixed{Consumer: "mail"}, fixed{Consumer: "billing", Endpoints: []string{"kafka:orders"}, Work: driver.WorkStatus{State: driver.Idle}}); err != nil {
		t.Fatal(err)
	}
	r.collect(t)
	r.OnOutcome(t.Context(), inbox.OutcomeEvent{Consumer: "mail", Message: from("sqs:mail"), Outcome: inbox.FirstAttempt})
	series, _ := r.collect(t)
	for name, want := range map[string]float64{
		"dead_letters{consumer=billing,destination.name=orders,reason=permanent error,system=kafka}": 0,
		"outcomes{consumer=billing,destination.name=orders,outcome=conflict,system=kafka}":           0,
		"dead_letters{consumer=mail,destination.name=mail,reason=conflict,system=aws_sqs}":           0,
		"purge.keys{consumer=billing}":          0,
		"state{consumer=billing,state=failing}": 0,
		"state{consumer=billing,state=idle}":    1,
	} {
		if got, ok := series["ackafter.inbox."+name]; !ok || got != want {
			t.Errorf("%s is %v (there: %t), want %v", name, got, ok, want)
		}
	}
}

func TestZerosLeaveRoomForCounts(t *testing.T) {
	t.Parallel()
	r := newRig(t, inboxotel.Config{MaxDestinations: -1})
	if _, err := r.Watch(fixed{Consumer: "mail"}); err != nil {
		t.Fatal(err)
	}
	r.collect(t)
	for i := range 500 {
		r.OnOutcome(t.Context(), inbox.OutcomeEvent{Consumer: "mail", Message: from(fmt.Sprint("sqs:", i)), Outcome: inbox.Replay})
	}
	if series, _ := r.collect(t); series["ackafter.inbox.outcomes{consumer=mail,destination.name=499,outcome=replay,system=aws_sqs}"] != 1 {
		t.Error("the last source has no series of its own")
	}
}
