package inboxotel_test

import (
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxotel"
)

func TestSeriesStartAtZero(t *testing.T) {
	t.Parallel()
	r := newRig(t, inboxotel.Config{})
	r.zeros = true
	if _, err := r.Watch(fixed{Consumer: "billing", Endpoints: []string{"kafka:orders"}, Work: driver.WorkStatus{State: driver.Idle}}); err != nil {
		t.Fatal(err)
	}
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
