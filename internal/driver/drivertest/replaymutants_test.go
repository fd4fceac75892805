package drivertest_test

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// replayMutant is what a mutantStore does wrongly with replays that it is told of.
type replayMutant struct {
	save func(r *driver.ReplayReport)
	find func(row *inbox.Record, found driver.Replays) driver.Replays
}

func (m *mutantStore) SaveReplays(ctx context.Context, r driver.ReplayReport) error {
	if m.replays.save != nil {
		m.replays.save(&r)
	}
	return m.store.SaveReplays(ctx, r)
}

func (m *mutantStore) FindReplays(ctx context.Context, row *inbox.Record) (driver.Replays, error) {
	found, err := m.store.FindReplays(ctx, row)
	if m.replays.find != nil {
		found = m.replays.find(row, found)
	}
	return found, err
}

// replayMutants are stores that count too much, too little or for too long.
func replayMutants() map[string]mutant {
	saves := func(change func(r *driver.ReplayReport)) mutantStore {
		return mutantStore{replays: replayMutant{save: change}}
	}
	parts := func(change func(p *driver.Reread)) mutantStore {
		return saves(func(r *driver.ReplayReport) {
			for i := range r.Rereads {
				change(&r.Rereads[i])
			}
		})
	}
	var id int64
	first := func(change func(r *inbox.Record)) mutantStore {
		return with(mutantBatch{entries: func(es []inbox.Entry) []inbox.Entry {
			for i := range es {
				if es[i].Stored != nil {
					row := *es[i].Stored
					change(&row)
					es[i].Stored = &row
				}
			}
			return es
		}})
	}
	return map[string]mutant{
		"forgets where the first was":   {first(func(r *inbox.Record) { r.Source = "" }), []string{"replays report the position of the first message"}},
		"forgets the first position":    {first(func(r *inbox.Record) { r.Position = broker.Position{} }), []string{"replays report the position of the first message"}},
		"forgets when the first was":    {first(func(r *inbox.Record) { r.ProcessedAt = time.Time{} }), []string{"replays report the position of the first message"}},
		"records no replays of keys":    {saves(func(r *driver.ReplayReport) { r.Keys = nil }), []string{"replays from another position", "replays are deleted with their keys", "replays without their key are erased"}},
		"records no parts":              {saves(func(r *driver.ReplayReport) { r.Rereads = nil }), []string{"partitions read again", "replays that did not fit", "reread ranges expire after the retention"}},
		"mixes consumers up":            {saves(func(r *driver.ReplayReport) { r.Consumer = "billing" }), []string{"replays from another position"}},
		"keeps parts for ever":          {saves(func(r *driver.ReplayReport) { r.Retention = 0 }), []string{"reread ranges expire after the retention"}},
		"keeps parts for a moment":      {saves(func(r *driver.ReplayReport) { r.Retention = time.Millisecond }), []string{"reread ranges expire after the retention"}},
		"counts parts twice":            {parts(func(p *driver.Reread) { id++; p.ID = id }), []string{"partitions read again"}},
		"counts what was handled later": {parts(func(p *driver.Reread) { p.HandledTo = p.HandledTo.Add(time.Hour) }), []string{"partitions read again"}},
		"never says at least": {mutantStore{replays: replayMutant{find: func(_ *inbox.Record, found driver.Replays) driver.Replays {
			found.AtLeast = false
			return found
		}}}, []string{"replays that did not fit"}},
		"counts for what follows": {mutantStore{replays: replayMutant{find: func(_ *inbox.Record, found driver.Replays) driver.Replays {
			found.Count++
			return found
		}}}, []string{"replays are deleted with their keys", "replays from another position"}},
	}
}
