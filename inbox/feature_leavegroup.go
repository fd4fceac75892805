package inbox

import (
	"errors"
	"time"

	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// leaveGroupAfter is how long a process may be without its database before it gives up its partitions. It outlasts
	// the usual restart or failover, which affects all processes, so that a rebalance would help nobody.
	leaveGroupAfter = 2 * time.Minute
	// leaveCheckInterval is the longest time from the database's return until the source joins its group again.
	leaveCheckInterval = time.Second
)

// leaveGroupWithoutDatabase keeps the source out of its consumer group during a long outage of the database, until the
// stop begins. It runs from the start of Run, because a source has partitions before its first Receive.
//
// A process cannot tell whether the others have the database. If none has, the group is empty until one has it again.
func (r *runner[Tx]) leaveGroupWithoutDatabase() {
	r.channels.presence.Find(r.src)
	hasLeft := false
	joined := time.Now()
	for retry.Sleep(r.receiveCtx, leaveCheckInterval) {
		since, cause := r.consumer.gate.Database()
		// A full pool means slow handlers, which must cause no rebalance.
		lacksDatabase := cause != nil && !errors.Is(cause, ErrPoolFull)
		switch {
		case hasLeft && !lacksDatabase:
			hasLeft = false
			joined = time.Now() // If the database passes probes and fails transactions, this limits the rebalances.
		case lacksDatabase && workstate.Lasted(since, leaveGroupAfter) && workstate.Lasted(joined, leaveGroupAfter):
			hasLeft = true
		}
		r.channels.presence.SetWithdrawn(hasLeft)
	}
}
