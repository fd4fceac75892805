package fleets_test

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
)

// Processes are added during a backlog, restarted in turn, and frozen.
func TestKafkaFleetChanges(t *testing.T) {
	t.Parallel()
	onKafkaFleets(t, func(f *kafkaFleet) {
		f.Send(1500)
		first := f.add("a", f.newProxy())
		f.within(time.Minute, "the first process works", f.worked(1))
		f.add("b", f.newProxy())
		f.add("c", f.newProxy())
		f.within(time.Minute, "all processes share the backlog", f.worked(3))

		for _, p := range f.Processes {
			f.Send(100)
			if err := p.Process.End(syscall.SIGTERM); err != nil {
				f.Fatalf("%s stopped with %v", p.Name, err)
			}
			p.Process.Start()
			f.within(time.Minute, p.Name+" is back in the group", f.GroupIsWhole)
		}
		f.within(2*time.Minute, "the backlog is booked", f.allBooked)

		// It holds no transaction, whose locks only the database's timeout would release.
		first.Signal(syscall.SIGSTOP)
		f.Send(100)
		f.within(time.Minute, "the others have taken over from the frozen process", f.allBooked)
		first.Signal(syscall.SIGCONT)
		f.within(time.Minute, "it is back in the group", f.GroupIsWhole)
		f.within(time.Minute, "all processes work again", f.sendUntil(f.worked(3)))
	})
}

// sendUntil returns a check that sends a few events whenever ok is false.
func (f *kafkaFleet) sendUntil(ok func() bool) func() bool {
	return func() bool {
		done := ok()
		if !done {
			f.Send(10)
		}
		return done
	}
}

// Three of four processes cannot use the database: one is refused, one gets no answers, and one has never reached it.
func TestKafkaFleetPartlyWithoutDatabase(t *testing.T) {
	t.Parallel()
	onKafkaFleets(t, func(f *kafkaFleet) {
		refused, silent, late := f.newProxy(), f.newProxy(), f.newProxy()
		f.add("healthy", f.newProxy())
		f.add("refused", refused)
		f.add("silent", silent)
		f.within(time.Minute, "three processes work", f.sendUntil(f.worked(3)))
		f.within(time.Minute, "their events are booked", f.allBooked)
		late.Refuse(true)
		f.add("late", late)
		f.within(time.Minute, "all are in the group", f.GroupIsWhole)
		refused.Refuse(true)
		refused.CutAll()
		silent.BlackHole(true)
		f.Send(100)

		f.within(time.Minute, "stats show the partitions of all three", func() bool {
			state := f.state()
			return state.State == driver.Lagging && !state.LagKnown && strings.Contains(state.Reason, "6 of 8 in kafka:"+f.In.Name)
		})
		f.within(3*time.Minute, "the healthy process has booked everything", func() bool {
			state := f.state()
			done := f.allBooked()
			if state.State == driver.Idle && !done {
				f.Fatalf("the state is %+v while records are unread", state.Status())
			}
			return done
		})
		f.within(time.Minute, "it is alone and idle", func() bool {
			state := f.state()
			return f.members() == 1 && state.State == driver.Idle && state.LagKnown
		})

		refused.Refuse(false)
		late.Refuse(false)
		silent.BlackHole(false)
		silent.CutAll()
		f.within(time.Minute, "all are back in the group", f.GroupIsWhole)
		f.within(time.Minute, "all processes work again", f.sendUntil(f.worked(4)))
	})
}

// An operator's pause lasts longer than a process may be without its database, and causes no rebalance.
func TestKafkaFleetPaused(t *testing.T) {
	t.Parallel()
	onKafkaFleets(t, func(f *kafkaFleet) {
		p := f.add("a", f.newProxy())
		f.within(time.Minute, "it works", f.sendUntil(f.worked(1)))
		kit.OrFatal(f.admin.Pause(f.Context(), kit.LedgerConsumer, 0, ""))(f)
		f.within(time.Minute, "it has paused", func() bool { return f.state().State == driver.Paused })
		f.Send(20)
		<-time.After(135 * time.Second) // This is how long the pause lasts.
		kit.OrFatal(f.admin.Resume(f.Context(), kit.LedgerConsumer))(f)
		f.within(time.Minute, "the events are booked", f.allBooked)
		if strings.Contains(logText(p), "partitions revoked") {
			f.Error("it has lost its partitions")
		}
	})
}

// All processes lose the database during a backlog.
func TestKafkaFleetWithoutDatabase(t *testing.T) {
	t.Parallel()
	onKafkaFleets(t, func(f *kafkaFleet) {
		proxies := []*cutproxy.Proxy{f.newProxy(), f.newProxy()}
		f.add("a", proxies[0])
		f.add("b", proxies[1])
		f.within(time.Minute, "both work", f.sendUntil(f.worked(2)))
		f.Send(300)
		for _, p := range proxies {
			p.Refuse(true)
			p.CutAll()
		}
		cut := time.Now()
		f.within(3*time.Minute, "both have left the group", func() bool {
			return strings.Contains(logText(f.Processes[0].Process), "other processes get the partitions") &&
				strings.Contains(logText(f.Processes[1].Process), "other processes get the partitions") && f.members() == 0
		})
		if took := time.Since(cut); took < 2*time.Minute {
			f.Errorf("they have left after only %v", took)
		}
		if state := f.state(); state.State != driver.Down {
			f.Errorf("the state is %+v", state.Status())
		}
		for _, p := range proxies {
			p.Refuse(false)
		}
		f.within(time.Minute, "both are back in the group", f.GroupIsWhole)
	})
}

func logText(p *kit.Process) string { return string(kit.OrFatal(os.ReadFile(p.Log))(p.T)) }
