package inbox

import "slices"

// This file speeds up a topic that is read again. Duplicates run no handler, so one transaction can look many of them up.

const (
	// lookupAfter is how many duplicates in a row make a worker expect more of them.
	lookupAfter = 8
	// defaultLookupSize is how many keys the worker then looks up at once, at most.
	defaultLookupSize = 200
)

// duplicateStreak counts a worker's messages in a row that had been handled before.
type duplicateStreak int

func (s *duplicateStreak) count(tasks []*task) {
	*s = min(*s+duplicateStreak(len(tasks)), maxBatchSize)
	if slices.ContainsFunc(tasks, func(t *task) bool { return t.result.outcome != Replay }) {
		*s = 0
	}
}

// lookupSize returns how many messages the next transaction should look up, or 0 if it should handle a batch instead. A
// look-up is no larger than the streak before it, which bounds the waste when the duplicates end.
func (s *duplicateStreak) lookupSize(limit, batchSize int) int {
	size := min(int(*s), limit)
	if size < max(batchSize, lookupAfter) {
		return 0
	}
	return size
}
