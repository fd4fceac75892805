package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/retry"
)

// generation is this member's part of one generation of the consumer group: its partitions, and the
// goroutines that fetch, commit and watch. It ends before the member joins the group again.
type generation struct {
	src            *Source
	id             membership
	inflight       *consume.Inflight
	committer      *consume.Committer
	commits        adapter.RetryLog // used by the committer's goroutine
	fetchers       []*fetcher
	partitionBytes int             // each partition's part of Config.BufferBytes
	joinCounts     map[string]int  // see the type joinCounts
	over           context.Context // ends when the coordinator has ended the generation
	markOver       context.CancelFunc
	rejoin         chan struct{}         // closed when the partitions have changed
	recreated      []string              // topics that were re-created since the last generation
	seeing         sync.Mutex            // held throughout seeTopic
	unassigned     atomic.Pointer[error] // see watcher.checkAssignment
}

// assignment returns the partitions of a generation, in order.
func assignment(joined *kafkago.Generation) []topicPartition {
	var tps []topicPartition
	for topic, ps := range joined.Assignments {
		for _, p := range ps {
			tps = append(tps, topicPartition{Topic: topic, ID: int32(p.ID)}) //nolint:gosec // it was one on the wire
		}
	}
	slices.SortFunc(tps, func(a, b topicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.ID, b.ID))
	})
	return tps
}

func newGeneration(s *Source, joined *kafkago.Generation, tps []topicPartition) *generation {
	gen := &generation{
		src: s, id: membership{joined.ID, joined.MemberID},
		rejoin:         make(chan struct{}),
		partitionBytes: max(s.cfg.BufferBytes/max(len(tps), 1), 1),
		commits:        newRetryLog(s.log, "commit offsets"),
	}
	gen.over, gen.markOver = context.WithCancel(context.Background())
	gen.committer = &consume.Committer{
		Interval: s.cfg.CommitInterval, Backoff: retry.Backoff{Most: s.cfg.MaxBackoff}, Kicked: make(chan struct{}, 1),
		Send: func(ctx context.Context, items []consume.CommitItem) error {
			return s.coordinator.commit(ctx, gen.id, items)
		},
		IsFinal: isOver,
		Failed:  gen.commitFailed,
		Done:    gen.commitSucceeded,
	}
	options := consume.Options{MaxAhead: s.cfg.MaxAhead, CommitCount: s.cfg.CommitCount, PartitionLanes: s.cfg.Lanes == LaneByPartition}
	gen.inflight = consume.NewInflight(options, s.life.Wake, gen.committer.Kick, s.staleAck)
	gen.committer.Inflight = gen.inflight
	for _, tp := range tps {
		gen.inflight.Assign(tp)
	}
	return gen
}

// run fetches and commits until the source closes (ctx), the group rebalances (revoked), or the
// coordinator ends the generation. Then it drains the deliveries in progress and commits. When it
// returns, its goroutines have ended and unsettled deliveries are lost.
//
// kafka-go stops its heartbeats at a rebalance, so run sends them until the last commit. The
// coordinator waits RebalanceTimeout for a member only while it gets heartbeats.
func (gen *generation) run(ctx, revoked context.Context) { //nolint:contextcheck // what is done is committed after ctx has ended
	work, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(revoked, stop)()

	var wg sync.WaitGroup
	wg.Go(func() { gen.work(work) })
	commits, stopCommits := context.WithCancel(gen.src.life.Running)
	defer stopCommits()
	wg.Go(func() {
		if err := gen.committer.Run(commits, gen.src.life.Running); err != nil {
			gen.src.log.WarnContext(commits, "kafka: the group's generation is over", "generation", gen.id.generation, "error", err)
			gen.markOver()
		}
	})
	select {
	case <-ctx.Done():
	case <-revoked.Done():
	case <-gen.over.Done():
	case <-gen.rejoin:
	}
	stop()
	began := time.Now()
	drained := gen.inflight.Drain()
	stopBeats := make(chan struct{})
	var beats sync.WaitGroup
	beats.Go(func() { gen.keepAlive(stopBeats) })
	gen.waitDrained(ctx, drained)
	// From here on acks are rejected, so the last commit includes every ack that
	// was accepted.
	lost := gen.inflight.End()
	drain := time.Since(began)
	stopCommits()
	wg.Wait()
	err := gen.lastCommit(began) //nolint:contextcheck // ctx has ended
	close(stopBeats)
	beats.Wait()
	gen.revoked(ctx, lost, drain, err)
}

// keepAlive sends heartbeats until stop is closed or the coordinator has removed the member. It does
// not cancel a request in progress, which would close the connection.
func (gen *generation) keepAlive(stop <-chan struct{}) {
	t := time.NewTicker(gen.src.cfg.HeartbeatInterval)
	defer t.Stop()
	retries := newRetryLog(gen.src.log, "heartbeat")
	for {
		select {
		case <-stop:
			return
		case <-gen.over.Done():
			return
		case <-gen.src.life.Running.Done():
			return
		case <-t.C:
		}
		err := gen.src.coordinator.heartbeat(gen.src.life.Running, gen.id)
		switch {
		case err == nil:
			retries.Succeeded(gen.src.life.Running)
		case isOver(err):
			gen.src.log.WarnContext(gen.src.life.Running, "kafka: the group has evicted this member", "generation", gen.id.generation, "error", err)
			gen.markOver()
		case gen.src.life.Running.Err() == nil:
			retries.Failed(gen.src.life.Running, err)
		}
	}
}

// work starts the fetchers and watches the topics until ctx is canceled.
func (gen *generation) work(ctx context.Context) {
	starts, err := gen.prepare(ctx)
	if err != nil {
		return // ctx is canceled, or the source has failed
	}
	gen.assigned(ctx)
	var wg sync.WaitGroup
	for i, p := range gen.inflight.Partitions {
		gen.fetchers = append(gen.fetchers, newFetcher(gen, p, starts[i]))
	}
	for _, f := range gen.fetchers {
		wg.Go(func() { f.run(ctx) })
	}
	if gen.src.cfg.LagInterval > 0 {
		wg.Go(func() { newLagMeter(gen).run(ctx) })
	}
	if gen.src.cfg.WatchInterval > 0 {
		w := &watcher{src: gen.src, gen: gen, partitions: gen.joinCounts, unknown: make(map[string]int)}
		if w.run(ctx) {
			close(gen.rejoin)
		}
	}
	wg.Wait()
}

// seeTopic records that a topic exists and has the id. If the topic was re-created, it applies Config.OnReset. It returns
// false if the source has failed. The watcher and the fetchers call it.
func (gen *generation) seeTopic(ctx context.Context, name string, id wire.TopicID) bool {
	gen.seeing.Lock()
	defer gen.seeing.Unlock()
	if gen.src.life.Err() != nil {
		return false
	}
	if !gen.src.ids.See(name, id) {
		gen.inflight.SetGone(name, false)
		return true
	}
	// Kafka would store an offset of the former topic for the new one, and a restart would then fail too.
	gen.inflight.SetGone(name, true)
	if !gen.src.reset(ctx, ResetError{Topic: name, Partition: -1, Reason: ResetRecreated, Offset: -1, End: -1}) {
		return false
	}
	for _, f := range gen.fetchers {
		if f.part.Topic == name {
			f.requestRestart()
		}
	}
	gen.inflight.SetGone(name, false)
	return true
}

// waitDrained waits up to DrainTimeout for the deliveries in progress.
func (gen *generation) waitDrained(ctx context.Context, drained <-chan struct{}) {
	t := time.NewTimer(gen.src.cfg.DrainTimeout)
	defer t.Stop()
	select {
	case <-drained:
	case <-t.C:
	case <-gen.over.Done():
	case <-ctx.Done():
	}
}

// lastCommit commits the acked offsets before the generation ends. began is the start of the drain,
// at most a HeartbeatInterval after the rebalance. The commit gets half of the remaining
// RebalanceTimeout, because the member still has to join.
func (gen *generation) lastCommit(began time.Time) error {
	if gen.over.Err() != nil { // The coordinator would reject the commit.
		if len(gen.inflight.Uncommitted()) > 0 {
			return errGenerationOver
		}
		return nil
	}
	left := time.Until(began.Add(gen.src.cfg.RebalanceTimeout - gen.src.cfg.HeartbeatInterval))
	ctx, cancel := context.WithTimeout(gen.src.life.Running, max(min(left/2, gen.src.cfg.RequestTimeout), adapter.MinTimeout))
	defer cancel()
	gen.src.checkpoints.Flush(ctx)
	gen.committer.Backoff.Reset()
	if err := gen.committer.Flush(ctx, ctx); err != nil {
		return fmt.Errorf("commit offsets: %w", err)
	}
	return nil
}

// commitLate repeats a failed lastCommit once the coordinator is reachable. If the coordinator still
// knows the generation, this avoids redeliveries.
func (gen *generation) commitLate(ctx context.Context) {
	gen.src.mu.Lock()
	err := gen.src.flushErr
	gen.src.mu.Unlock()
	if err == nil || isOver(err) || errors.Is(err, errGenerationOver) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, gen.src.cfg.RequestTimeout)
	defer cancel()
	if gen.committer.Flush(ctx, ctx) == nil {
		gen.src.mu.Lock()
		gen.src.flushErr = nil
		gen.src.mu.Unlock()
	}
}

// errGenerationOver means that acked offsets can no longer be committed.
var errGenerationOver = errors.New("commit offsets: the group's generation is over")
