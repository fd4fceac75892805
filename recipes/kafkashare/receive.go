// Package kafkashare is a recipe to copy: it feeds a consumer from a Kafka share group, on franz-go.
package kafkashare

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/broker"
)

const (
	// roundSize is the most records that a process holds. Twice the consumer's Workers keeps them busy.
	roundSize = 8
	// requestTimeout limits a poll, a ping and a flush of acks.
	requestTimeout = 5 * time.Second
	// The rest between two polls that find no record doubles from minRest to maxRest. A record of a quiet topic can wait that long.
	minRest = 5 * time.Millisecond
	maxRest = 250 * time.Millisecond
)

// Receive is a member of the share group until ctx ends. opts must name the brokers.
func Receive(ctx context.Context, feed *broker.Feed, group string, topics []string, opts ...kgo.Opt) error {
	p := &poller{feed: feed}
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.ShareGroup(group),
		kgo.ConsumeTopics(topics...),
		kgo.ShareMaxRecords(roundSize),
		kgo.ShareMaxRecordsStrict(), // It also turns off prefetching. Nothing would renew the locks of buffered records.
		// The client then asks one broker at a time, so a broker without records must respond at once.
		kgo.FetchMinBytes(0),
		kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.WithHooks(p),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { feed.SetHealth(results.Error()) }),
	}, opts)...)
	if err != nil {
		return err
	}
	defer client.Close() // It releases the records of the last poll that have no ack.
	for ctx.Err() == nil {
		records, err := p.poll(ctx, client)
		if err != nil {
			return err
		}
		deliverRound(ctx, feed, client, records)
	}
	return nil
}

// poller ends a poll when no broker has a record, because the client would ask them again without a pause.
type poller struct {
	feed     *broker.Feed
	rest     time.Duration
	answered time.Time // when the cluster last sent records or was pinged

	mu     sync.Mutex
	asked  map[int32]bool // the brokers, during the current poll
	cancel context.CancelFunc
}

// OnBrokerWrite implements kgo.HookBrokerWrite. The client asks the brokers in turn.
func (p *poller) OnBrokerWrite(to kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if kmsg.Key(key) != kmsg.ShareFetch || p.asked == nil {
		return
	}
	if p.asked[to.NodeID] {
		p.cancel()
	}
	p.asked[to.NodeID] = true
}

// poll returns the next records, if any. franz-go accepts every record of the previous poll that has no ack yet.
func (p *poller) poll(ctx context.Context, client *kgo.Client) ([]*kgo.Record, error) {
	polling, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	p.mu.Lock()
	p.asked = map[int32]bool{}
	p.cancel = cancel
	p.mu.Unlock()
	fetches := client.PollFetches(polling)
	if records := fetches.Records(); len(records) > 0 {
		p.rest = 0
		p.answered = time.Now()
		return records, nil
	}
	if err := fetches.Err(); polling.Err() == nil || !errors.Is(err, polling.Err()) {
		return nil, err
	}
	if time.Since(p.answered) >= requestTimeout { // A silent cluster looks like an empty topic.
		pinging, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if err := client.Ping(pinging); ctx.Err() == nil {
			p.feed.SetHealth(err)
		}
		p.answered = time.Now()
	}
	p.rest = min(max(2*p.rest, minRest), maxRest)
	select {
	case <-ctx.Done():
	case <-time.After(p.rest):
	}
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
