package inbox

import (
	"errors"
	"time"

	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// withdrawAfter is how long a process may be without its database before it gives up its partitions. It outlasts
	// the usual restart or failover, which affects all processes, so that a rebalance would help nobody.
	withdrawAfter = 2 * time.Minute
	// withdrawCheckInterval is the longest time from the database's return until the source joins its group again.
	withdrawCheckInterval = time.Second
)

// withdrawWithoutDatabase keeps the source out of its consumer group during a long outage of the database, until the
// stop begins. It runs from the start of Run, because a source has partitions before its first Receive.
//
// A process cannot tell whether the others have the database. If none has, the group is empty until one has it again.
func (r *runner[Tx]) withdrawWithoutDatabase() {
	r.channels.presence.Find(r.src)
	withdrawn := false
	joined := time.Now()
	for retry.Sleep(r.receiveCtx, withdrawCheckInterval) {
		since, cause := r.consumer.gate.Database()
		// A full pool means slow handlers, which must cause no rebalance.
		lacksDatabase := cause != nil && !errors.Is(cause, ErrPoolFull)
		switch {
		case withdrawn && !lacksDatabase:
			withdrawn = false
			joined = time.Now() // If the database passes probes and fails transactions, this limits the rebalances.
		case lacksDatabase && workstate.Lasted(since, withdrawAfter) && workstate.Lasted(joined, withdrawAfter):
			withdrawn = true
		}
		r.channels.presence.SetWithdrawn(withdrawn)
	}
}
