package failoverledger

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

const maxLag = 10 * time.Second

// trouble is what happens to each ledger's processes around a failover.
type trouble struct {
	name                      string
	inLag, inOutage, promoted func(*service)
	// hurried: the next standby is made before the ledgers have recovered.
	hurried bool
}

var troubles = []trouble{
	{"a rebalance after it", nothing, nothing, rebalance, false},
	{"all processes killed", nothing, killAll, replaceKilled, false},
	{"a kill before it", killOne, nothing, nothing, false},
	{"no other fault", nothing, nothing, nothing, true},
	{"a rebalance before it", rebalance, nothing, nothing, false},
	{"a kill after it", nothing, nothing, killOne, true},
	{"a rebalance during it", nothing, rebalance, nothing, false},
}

func nothing(*service) {}

func replaceKilled(s *service) { s.scaleTo(replicas) }

func rebalance(s *service) {
	s.start()
	s.scaleTo(replicas)
}

func killOne(s *service) {
	s.kill()
	s.start()
}

func killAll(s *service) {
	for range replicas {
		s.kill()
	}
}

func TestFailovers(t *testing.T) {
	t.Parallel()
	eachEngine(t, func(t *testing.T, e engine) {
		r := newRig(t, e)
		for i := range *failovers {
			r.failOver(maxLag*time.Duration(i)/time.Duration(*failovers-1), troubles[i%len(troubles)])
		}
		r.restoreBackup()
		r.finish()
		for _, s := range r.ledgers {
			s.wantExact(r.traffic.sent())
			s.wantReports(true)
		}
		for _, s := range r.receivers {
			s.wantExact(r.traffic.sent())
			s.wantNoReport()
		}
		r.control.wantReports(false)
		r.wantControlToNameItsLosses()
	})
}

func (r *rig) failOver(lag time.Duration, with trouble) {
	r.addStandby()
	r.note("a failover with a lag of %.1f s and %s", lag.Seconds(), with.name)
	r.replication.Refuse(lag > 0)
	<-time.After(lag / 3)
	r.eachLedger(with.inLag)
	<-time.After(lag - lag/3)
	r.primary.Crash(r.t)
	r.eachLedger(with.inOutage)
	r.promote()
	r.note("promoted")
	r.eachLedger(with.promoted)
	if !with.hurried {
		r.awaitProgress()
	}
}

// restoreBackup goes back to a time before one process of each ledger started.
func (r *rig) restoreBackup() {
	r.awaitProgress()
	backup := r.primary.Backup(r.t)
	r.note("backed up")
	r.eachLedger(killOne)
	r.awaitProgress()
	r.eachLedger((*service).awaitCommits)
	r.primary.Crash(r.t)
	r.primary.Restore(r.t, backup)
	r.primary.Start(r.t)
	r.note("restored")
	r.awaitProgress()
}

func (s *service) wantReports(rewound bool) {
	s.t.Helper()
	losses := s.losses()
	if len(losses) == 0 {
		s.t.Errorf("%s has reported no loss", s.name)
	}
	for _, loss := range losses {
		if loss.Rewound != rewound {
			s.t.Errorf("%s has reported %+v, want Rewound: %t", s.name, loss, rewound)
		}
	}
}

// wantControlToNameItsLosses shows that the run loses entries without the recovery.
func (r *rig) wantControlToNameItsLosses() {
	a := must(r.control.audit(r.traffic.sent()))
	r.note("the control, of %d entries: %v", r.traffic.sent(), a)
	if len(a.missing) == 0 || len(a.doubled) > 0 {
		r.t.Error("the control must miss some entries, and double none")
	}
	unreported := a.missing
	for _, loss := range r.control.losses() {
		unreported = slices.DeleteFunc(unreported, func(e entry) bool {
			return r.traffic.sentAt[e.index()].Before(loss.To) && rewindsTo(loss, e)
		})
	}
	if len(unreported) > 0 {
		r.t.Errorf("no report of the control covers these missing entries: %s", sample(unreported))
	}
}

// rewindsTo reports whether the report's commands have the entry delivered again.
func rewindsTo(loss driver.Loss, e entry) bool {
	for _, command := range loss.Commands {
		_, targets, _ := strings.Cut(command, "--to-offset ")
		for target := range strings.SplitSeq(targets, ",") {
			var partition, offset int
			must(fmt.Sscanf(target, "%d=%d", &partition, &offset))
			if partition == e.partition() && offset <= e.offset() {
				return true
			}
		}
	}
	return false
}
