package inboxotel_test

import (
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
)

func TestGaugesOfTheDatabase(t *testing.T) {
	t.Parallel()
	r := newRig(t, inboxotel.Config{})
	relay := fixed{
		Consumer: "outbox", Runs: 1, Outbox: make([]inbox.OutboxHealth, 1), RestrictedTables: []string{"inbox_outbox", "inbox_scheduled"},
		VacuumHold: &inbox.VacuumHold{Cause: "standby", Since: time.Now().Add(-time.Hour)},
	}
	if err := second(r.Watch(relay, fixed{Consumer: "billing", Runs: 1})); err != nil {
		t.Fatal(err)
	}
	series, _ := r.collect(t)
	for name, want := range map[string]float64{
		"ackafter.database.restricted_tables{consumer=outbox}":             2,
		"ackafter.database.restricted_tables{consumer=billing}":            0,
		"ackafter.database.vacuum.held{cause=standby,consumer=outbox}":     time.Hour.Seconds(),
		"ackafter.database.vacuum.held{cause=transaction,consumer=outbox}": 0,
		"ackafter.database.vacuum.held{cause=standby,consumer=billing}":    0,
	} {
		if got, exists := series[name]; !exists || got < want || got > want*1.1 {
			t.Errorf("%s is %v, want %v in %v", name, got, want, series)
		}
	}
}
