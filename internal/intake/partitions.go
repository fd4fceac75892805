package intake

import (
	"context"
	"sync"
)

// Partitions says which partitions of a topic an instance reads. It is a stored format.
type Partitions struct {
	Group string `json:"group"`
	// Endpoint is as in broker.Description.
	Endpoint string `json:"endpoint"`
	// Count is the number of the topic's partitions, and Own are the ids of those that the group has assigned to it.
	Count int     `json:"count"`
	Own   []int32 `json:"own,omitempty"`
}

type partitionsKey struct{}

type partitionsQuestion struct {
	mu     sync.Mutex
	answer *[]Partitions
}

// AskPartitions is like Ask.
func AskPartitions(ctx context.Context, answer *[]Partitions) context.Context {
	return context.WithValue(ctx, partitionsKey{}, &partitionsQuestion{answer: answer})
}

// TellPartitions answers AskPartitions for one topic. Only a source that is in its group calls it.
func TellPartitions(ctx context.Context, p Partitions) {
	q, asked := ctx.Value(partitionsKey{}).(*partitionsQuestion)
	if !asked {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	*q.answer = append(*q.answer, p)
}
