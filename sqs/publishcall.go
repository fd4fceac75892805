package sqs

import (
	"context"
	"errors"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/internal/adapter"
)

// publishCall is the state of one call of Publish.
type publishCall struct {
	pub     *Publisher
	items   []*item
	batches [][]int // the indexes of each request's items
	bytes   int     // of the last batch
}

// add appends an item to the last batch, or to a new one if it does not fit.
func (c *publishCall) add(it *item) {
	last := len(c.batches) - 1
	if last < 0 || len(c.batches[last]) == maxBatch || c.bytes+it.size > c.pub.cfg.MaxMessageBytes {
		c.batches = append(c.batches, nil)
		c.bytes = 0
		last++
	}
	c.batches[last] = append(c.batches[last], len(c.items))
	c.items = append(c.items, it)
	c.bytes += it.size
}

// attempt sends what is left of the batches, one request at a time.
func (c *publishCall) attempt(ctx context.Context, a adapter.Attempt) {
	for i, batch := range c.batches {
		c.batches[i] = slices.DeleteFunc(batch, func(n int) bool { return !a.Results[n].Temporary() })
	}
	c.batches = slices.DeleteFunc(c.batches, func(batch []int) bool { return len(batch) == 0 })
	for i := 0; i < len(c.batches); {
		batch := c.batches[i]
		results := c.send(ctx, a, batch)
		refusedAsWhole := results[0].Final && !isFinal(results[0].Err)
		if refusedAsWhole && len(batch) > 1 { // One message may be the cause, so send each alone.
			c.batches = slices.Replace(c.batches, i, i+1, slices.Collect(slices.Chunk(batch, 1))...)
			continue
		}
		for at, n := range batch {
			a.Results[n] = results[at]
		}
		i++
		if failure, found := stopsAttempt(results, a.FromOutbox); found {
			a.Results.Set(slices.Concat(c.batches[i:]...), failure.Following())
			return
		}
	}
}

// stopsAttempt returns the failure of a request that holds back the later requests, if there is one.
func stopsAttempt(results adapter.Results, fromOutbox bool) (failure adapter.Result, found bool) {
	allThrottled := !slices.ContainsFunc(results, func(r adapter.Result) bool { return r.Status != adapter.Throttled })
	for _, r := range results {
		_, ofEntry := errors.AsType[*entryError](r.Err)
		onlyItsLane := fromOutbox && ofEntry && !allThrottled
		delaysOthers := r.Temporary() && !onlyItsLane
		if isFinal(r.Err) || delaysOthers {
			return r, true
		}
	}
	return adapter.Result{}, false
}

// send sends one batch.
func (c *publishCall) send(ctx context.Context, a adapter.Attempt, batch []int) adapter.Results {
	items := make([]*item, len(batch))
	bytes := 0
	for at, n := range batch {
		items[at] = c.items[n]
		bytes += c.items[n].size
	}
	switch {
	case ctx.Err() != nil:
		return adapter.Result{Err: ctx.Err()}.Repeat(len(items))
	case a.MayShare:
		return c.pub.combiner.Do(ctx, items, bytes)
	case a.FromOutbox:
		return c.pub.request(ctx, items, func(o *awssqs.Options) { o.Retryer = aws.NopRetryer{} })
	}
	return c.pub.request(ctx, items)
}

// request calls SendMessageBatch once.
func (p *Publisher) request(ctx context.Context, items []*item, options ...func(*awssqs.Options)) adapter.Results {
	in := &awssqs.SendMessageBatchInput{QueueUrl: &p.queue.url}
	for i, it := range items {
		entry := it.SendMessageBatchRequestEntry
		entry.Id = entryID(i)
		in.Entries = append(in.Entries, entry)
	}
	limited, cancel := context.WithTimeout(ctx, p.cfg.RequestTimeout)
	defer cancel()
	response, err := p.client.SendMessageBatch(limited, in, options...)
	if err = explainTo(sender, err); err != nil {
		p.record(ctx, err)
		return requestFailure(err).Repeat(len(items))
	}
	results := make(adapter.Results, len(items))
	for i, failure := range batchResults(len(items), response.Successful, response.Failed, func(e types.SendMessageBatchResultEntry) *string { return e.Id }) {
		results[i] = entryResult(failure)
		if results[i].Temporary() {
			err = failure
		}
	}
	p.record(ctx, err)
	return results
}

// requestFailure classifies the error of a whole request.
func requestFailure(err error) adapter.Result {
	switch {
	case isFinal(err) || !isTemporary(err):
		return adapter.Result{Err: err, Final: true}
	case throttleCode(errorCode(err)):
		return adapter.Result{Status: adapter.Throttled, Err: err}
	}
	return adapter.Result{Status: adapter.Unsure, Err: err}
}

// entryResult classifies an element of batchResults.
func entryResult(err error) adapter.Result {
	switch entry, answered := errors.AsType[*entryError](err); {
	case err == nil:
		return adapter.Result{Status: adapter.Confirmed}
	case !answered:
		return adapter.Result{Status: adapter.Unsure, Err: err}
	case entry.permanent():
		return adapter.Result{Status: adapter.Refused, Err: err}
	case throttleCode(entry.code):
		return adapter.Result{Status: adapter.Throttled, Err: err}
	}
	return adapter.Result{Status: adapter.NotSent, Err: err}
}
