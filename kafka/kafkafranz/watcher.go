package kafkafranz

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/kafka"
)

// watch makes the queries for which the poller must not wait, until ctx is canceled.
func (m *member) watch(ctx context.Context) {
	ticker := time.NewTicker(m.src.cfg.WatchInterval)
	defer ticker.Stop()
	var again <-chan time.Time
	for {
		periodic := false
		select {
		case <-ctx.Done():
			return
		case <-m.watchNow:
		case <-m.inflight.Rewound:
			m.seekRewound()
		case <-again:
		case <-ticker.C:
			periodic = true
		}
		again = nil
		if parts := m.unpositioned(); len(parts) > 0 {
			m.position(ctx, parts)
			again = time.After(retryDelay)
		}
		if periodic {
			// By itself the client needs five minutes to see new matches or, as the leader, that others' topics have grown.
			m.client.ForceMetadataRefresh()
			if err := m.checkTopics(ctx); err != nil {
				m.src.log.DebugContext(ctx, "kafkafranz: reading topic metadata failed", "error", err)
			}
			if err := m.checkAssignment(ctx); err != nil {
				m.src.log.DebugContext(ctx, "kafkafranz: checking the group's assignment failed", "error", err)
			}
		}
		m.refreshEnds(ctx)
		m.failures.expire()
		if periodic && ctx.Err() == nil {
			m.reportLag()
		}
	}
}

// refreshEnds queries the ends of the logs that no recent poll has reported. That also reveals a partition
// without a leader, for which the client waits silently.
func (m *member) refreshEnds(ctx context.Context) {
	stale := m.inflight.StaleEnds(time.Now().Add(-m.src.cfg.WatchInterval / 2))
	for p, end := range m.listOffsets(ctx, stale, latest, readUncommitted) {
		m.inflight.SetEnd(p, end)
	}
}

// checkTopics compares the topics with the catalog. If one was deleted or re-created, it applies
// Config.OnReset and retires the member, because a client never accepts a new id for a topic.
func (m *member) checkTopics(ctx context.Context) error {
	names := m.src.catalog.names()
	if len(names) == 0 {
		return nil
	}
	topics, err := m.metadata(ctx, names, false)
	if err != nil {
		return err
	}
	m.polls.Lock() // No partition may begin between a new id and the retirement.
	defer m.polls.Unlock()
	for _, name := range names {
		change := m.src.catalog.update(name, topics[name], m.src.cfg.WatchInterval/2)
		switch {
		case change.reset != "":
			m.inflight.SetGone(name, true)
			m.src.reportReset(ctx, kafka.ResetError{Topic: name, Partition: -1, Reason: change.reset, Offset: -1, End: -1})
			m.retire()
		case change.grown:
			m.client.ForceMetadataRefresh()
			m.client.ForceRebalance() // The group's leader may not watch this topic.
		case change.resized:
			m.client.ForceMetadataRefresh()
		case change.undescribed:
			err = fmt.Errorf("topic %q: %w", name, topics[name].err)
		}
	}
	return err
}
