package sqs

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

// slowPost returns a post that answers after d.
func slowPost(d time.Duration) *post {
	p := newPost()
	p.sendErr = func(int, *awssqs.SendMessageBatchInput) error {
		<-time.After(d)
		return nil
	}
	return p
}

func TestPublishCallsShareRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := slowPost(5 * time.Millisecond)
		p.failEntry = func(_ int, e *types.SendMessageBatchRequestEntry) *types.BatchResultErrorEntry {
			if *e.MessageBody == "m1234" {
				return &types.BatchResultErrorEntry{Code: aws.String("InvalidMessageContents"), SenderFault: true}
			}
			return nil
		}
		publisher := openPost(t, p, "orders", PublisherConfig{})
		var callers sync.WaitGroup
		for own := range slices.Chunk(texts(2000, ""), 10) {
			callers.Go(func() {
				for _, m := range own {
					if err := publisher.Publish(t.Context(), m); (err != nil) != (string(m.Body) == "m1234") {
						t.Errorf("%s: %v", m.Body, err)
					}
				}
			})
		}
		callers.Wait()
		if sent := len(slices.Concat(p.calls...)); sent != 2000 || len(p.calls) > 600 || slices.Max(sizesOf(p)) > maxBatch {
			t.Errorf("%d messages in %d requests of at most %d", sent, len(p.calls), slices.Max(sizesOf(p)))
		}
	})
}

func TestPublishFromOutboxGoesOnAfterAFailedEntry(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"InternalError", "ThrottlingException"} {
		p := newPost()
		p.failEntry = func(_ int, e *types.SendMessageBatchRequestEntry) *types.BatchResultErrorEntry {
			if *e.MessageBody == "m1" {
				return &types.BatchResultErrorEntry{Code: &code}
			}
			return nil
		}
		messages := texts(25, "")
		for _, m := range messages {
			m.FromOutbox = true
		}
		err := openPost(t, p, "orders", PublisherConfig{}).Publish(t.Context(), messages...)
		mustFail(t, err, err, 25, 1)
		if want := []int{10, 10, 5}; !slices.Equal(sizesOf(p), want) {
			t.Errorf("%s: calls have %v messages, want %v", code, sizesOf(p), want)
		}
	}
}

func TestPublishWaitsForRequestTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPost()
		p.hang = make(chan struct{})
		time.AfterFunc(45*time.Second, func() { close(p.hang) })
		publisher := openPost(t, p, "orders", PublisherConfig{RequestTimeout: time.Minute})
		if err := publisher.Publish(t.Context(), text("slow")); err != nil || len(p.calls) != 1 || publisher.RequestTimeout() != time.Minute {
			t.Errorf("%v after %d requests of at most %v", err, len(p.calls), publisher.RequestTimeout())
		}
	})
}
