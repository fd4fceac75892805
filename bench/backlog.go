package bench

import (
	"context"
	"fmt"
	"slices"
)

const (
	backlogPartitions = 200
	// backlogRate is how many messages the topic has for each second of -time. No consumer gets to the end.
	backlogRate = 40_000
	maxBacklog  = 1_000_000
	// backlogBatch is the number of records in a producer's batch.
	backlogBatch = 100
)

// measureBacklog measures the memory of a process that works on a backlog in many partitions.
func measureBacklog(ctx context.Context, s addresses, o timedOptions) (*sourcesReport, error) {
	name := "ackafter_bench_" + randomName()
	d, err := makeDatabase(ctx, s.postgres, name)
	if err != nil {
		return nil, err
	}
	defer d.drop(ctx)
	t, err := makeWideTopic(ctx, s.brokers, name, backlogPartitions)
	if err != nil {
		return nil, err
	}
	defer t.remove(ctx)
	events := min(max(int(o.time.Seconds()*backlogRate), minEvents), maxBacklog)
	if err := fillBacklog(ctx, t, events); err != nil {
		return nil, err
	}
	r := &sourcesReport{
		Title:   fmt.Sprintf("%v on a backlog of %d messages of %d bytes in %d partitions", o.time, events, memoryBody, backlogPartitions),
		Columns: []string{"peak RSS, MiB", "msg/s"},
	}
	return r, r.measure(ctx, d, o.reps, func(source int) ([]float64, error) {
		ctx, cancel := context.WithTimeout(ctx, o.time+stepTimeout)
		defer cancel()
		group := name + "-" + randomName()
		defer t.forget(ctx, group)
		result, err := runChild(ctx, childJob{
			Pass: kafkaSources[source].pass, Postgres: d.url, Brokers: t.brokers, Topic: name, Group: group, Events: events, For: o.time,
		})
		return []float64{float64(result.Peak) / (1 << 20), float64(result.Seen) / o.time.Seconds()}, err
	})
}

func fillBacklog(ctx context.Context, t *topic, events int) error {
	messages, _, err := generate(events, memoryBody)
	if err != nil {
		return err
	}
	for i := range messages {
		messages[i].WriterData = i / backlogBatch % backlogPartitions
	}
	// One batch for each of a few partitions at a time, because the writer opens a connection for each.
	for some := range slices.Chunk(messages, partitions*backlogBatch) {
		if err := t.produce(ctx, some); err != nil {
			return err
		}
	}
	return nil
}
