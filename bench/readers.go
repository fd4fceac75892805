package bench

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

// errEnough ends the reading when everything is done.
var errEnough = errors.New("everything is done")

// eachReader runs work with a group reader of its own in a goroutine for each
// worker until everything is done. The hand-written loop and the raw contestant
// read like that.
//
// Offsets are committed in the background once a second, as in ackafter; a
// commit for each message, which kafka-go does unless told otherwise, is slower.
func eachReader(ctx context.Context, j *job, work func(ctx context.Context, r *kafka.Reader) error) (err error) {
	readers := make([]*kafka.Reader, workers)
	for i := range readers {
		readers[i] = kafka.NewReader(kafka.ReaderConfig{
			Brokers: j.topic.brokers, GroupID: j.group, Topic: j.topic.name,
			StartOffset: kafka.FirstOffset, CommitInterval: time.Second,
			MaxWait: time.Second, // Closing a reader takes as long.
		})
	}
	defer func() {
		var closing sync.WaitGroup
		problems := make([]error, len(readers))
		for i, r := range readers {
			closing.Go(func() { problems[i] = r.Close() })
		}
		closing.Wait()
		err = errors.Join(err, errors.Join(problems...))
	}()
	if err := j.topic.waitAssigned(ctx, j.group, workers); err != nil {
		return err
	}
	j.start()
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var running sync.WaitGroup
	for _, r := range readers {
		running.Go(func() {
			if err := work(reading, r); err != nil && reading.Err() == nil {
				stop(err)
			}
		})
	}
	select {
	case <-j.meter.full:
		stop(errEnough)
	case <-reading.Done():
	}
	running.Wait()
	if cause := context.Cause(reading); !errors.Is(cause, errEnough) {
		return cause
	}
	return nil
}
