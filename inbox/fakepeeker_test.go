package inbox_test

import (
	"context"
	"crypto/sha256"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// peeker notes the calls of Peek.
type peeker struct {
	*fakeStore
	peeks []int // sizes
}

func (s *peeker) Peek(ctx context.Context, claims []driver.Claim) ([]inbox.Entry, error) {
	entries, err := s.fakeStore.Peek(ctx, claims)
	if entries != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.peeks = append(s.peeks, len(claims))
	}
	return entries, err
}

func (s *fakeStore) Peek(ctx context.Context, claims []driver.Claim) ([]inbox.Entry, error) {
	var keys []string
	for _, c := range claims {
		keys = append(keys, c.MessageKey)
	}
	if err := s.try("peek", keys...); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	dups := s.dups
	entries := make([]inbox.Entry, len(claims))
	for i, c := range claims {
		if entries[i] = s.entry(c, driver.BeginOptions{}); s.locked[c.Key] {
			entries[i] = inbox.Entry{Outcome: inbox.InFlight}
		}
	}
	s.dups = dups // entry counts.
	return entries, ctx.Err()
}

func (s *fakeStore) KeyDefinition(_ context.Context, consumer string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, ok := s.consumer[consumer]; ok {
		return d, nil
	}
	return "", inbox.ErrNotFound
}

// bodyHash is the default fingerprint.
func bodyHash(m *broker.Message) []byte {
	sum := sha256.Sum256(m.Body)
	return sum[:]
}
