// Package kafkashare is a recipe to copy: it feeds a consumer from a Kafka share group, on franz-go.
package kafkashare

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
)

const (
	// roundSize is the most records that a process holds. Twice the consumer's Workers keeps them busy.
	roundSize = 8
	// requestTimeout limits a poll, a ping and a flush of acks.
	requestTimeout = 5 * time.Second
)

// Receive is a member of the share group until ctx ends. opts must name the brokers.
func Receive(ctx context.Context, feed *broker.Feed, group string, topics []string, opts ...kgo.Opt) error {
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.ShareGroup(group),
		kgo.ConsumeTopics(topics...),
		kgo.ShareMaxRecords(roundSize),
		kgo.ShareMaxRecordsStrict(), // It also turns off prefetching. Nothing would renew the locks of buffered records.
		kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { feed.SetHealth(results.Error()) }),
	}, opts)...)
	if err != nil {
		return err
	}
	defer client.Close() // It releases the records of the last poll that have no ack.
	for ctx.Err() == nil {
		records, err := poll(ctx, feed, client)
		if err != nil {
			return err
		}
		deliverRound(ctx, feed, client, records)
	}
	return nil
}

// poll returns the next records, if any. franz-go accepts every record of the previous poll that has no ack yet.
func poll(ctx context.Context, feed *broker.Feed, client *kgo.Client) ([]*kgo.Record, error) {
	polling, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	fetches := client.PollFetches(polling)
	if records := fetches.Records(); len(records) > 0 {
		return records, nil
	}
	if err := fetches.Err(); !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	pinging, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	feed.SetHealth(client.Ping(pinging)) // A silent cluster looks like an empty topic.
	return nil, nil
}

// deliverRound returns when each record is accepted or released. Until then it renews their locks.
func deliverRound(ctx context.Context, feed *broker.Feed, client *kgo.Client, records []*kgo.Record) {
	if len(records) == 0 {
		return
	}
	var calls sync.WaitGroup
	for _, record := range records {
		calls.Go(func() {
			if feed.Deliver(ctx, Message(record), "") == nil { // A share group keeps no order, so there is no lane.
				record.Ack(kgo.AckAccept)
			} else {
				record.Ack(kgo.AckRelease)
			}
		})
	}
	settled := make(chan struct{})
	go func() {
		calls.Wait()
		close(settled)
	}()
	renew := time.NewTicker(max(time.Until(records[0].AcquisitionDeadline())/3, time.Second))
	defer renew.Stop()
	for {
		select {
		case <-renew.C:
			client.MarkAcks(kgo.AckRenew, records...) // It skips those that are settled.
			flush(ctx, feed, client)
		case <-settled:
			flush(ctx, feed, client)
			return
		}
	}
}

// flush sends the acks, even if ctx has ended. If one is lost, its record comes again and the inbox skips it.
func flush(ctx context.Context, feed *broker.Feed, client *kgo.Client) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	if err := client.FlushAcks(ctx); err != nil {
		feed.SetHealth(err)
	}
}
