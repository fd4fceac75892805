package operations_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

func TestUnreportedPartitions(t *testing.T) {
	t.Parallel()
	member := func(state driver.WorkState, own string) driver.Instance {
		report := `{"partitions":[{"group":"billing","endpoint":"kafka:orders","count":3,"own":[` + own + `]}]}`
		return driver.Instance{State: state, Intake: report}
	}
	for name, row := range map[string]struct {
		members  []driver.Instance
		state    driver.WorkState
		reason   string
		lagKnown bool
	}{
		"all are reported":     {[]driver.Instance{member(driver.Idle, "0,1"), member(driver.Idle, "2")}, driver.Idle, "", true},
		"two are missing":      {[]driver.Instance{member(driver.Idle, "0")}, driver.Lagging, "2 of 3 in kafka:orders", false},
		"one has two owners":   {[]driver.Instance{member(driver.Working, "0,1"), member(driver.Idle, "1")}, driver.Lagging, "1 of 3", false},
		"a worse state stays":  {[]driver.Instance{member(driver.Stuck, "0")}, driver.Stuck, "", false},
		"beside release 0.6.0": {[]driver.Instance{member(driver.Idle, "0"), {State: driver.Idle, Intake: "{}"}}, driver.Idle, "", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, db := openSQLite(t)
			noError(t, store.Migrate(t.Context()))
			noError(t, store.Register(t.Context(), driver.Registration{Consumer: "billing", KeyDefinition: "id"}))
			for n, i := range row.members {
				i.Consumer = "billing"
				i.Group = "billing"
				i.ID = fmt.Sprint(n)
				noError(t, store.SaveInstances(t.Context(), []driver.Instance{i}, false))
			}
			admin, err := operations.New(store, db, nil)
			noError(t, err)
			states, err := admin.States(t.Context())
			noError(t, err)
			if got := states["billing"]; got.State != row.state || !strings.Contains(got.Reason, row.reason) || got.LagKnown != row.lagKnown {
				t.Errorf("got %+v, lag known: %v", got.Status(), got.LagKnown)
			}
		})
	}
}
