package kafka

// fetchSize chooses the size of each fetch. Records take more memory than wire bytes, because of
// compression and per-record overhead. It learns that factor from each fetch, so that the buffer stays
// within its limit.
type fetchSize struct {
	most   int     // the largest fetch, in wire bytes
	share  int     // the partition's buffer, in bytes of memory
	expand float64 // bytes in memory for a byte on the wire
	batch  int     // the approximate wire size of a batch; 0: unknown
}

// guessExpand is the factor before the first fetch.
const guessExpand = 4

// ask returns the size of the next fetch, and the memory that it will need.
func (s *fetchSize) ask() (wire, memory int) {
	wire = min(s.most, int(float64(s.share)/2/s.expand))
	wire = s.whole(max(wire, minFetchBytes))
	return wire, int(float64(wire) * s.expand)
}

// whole rounds wire down to whole batches. A broker fills the requested size with part of the next
// batch, which is useless and is sent again by the next fetch. It always sends the first batch whole,
// however small the request.
func (s *fetchSize) whole(wire int) int {
	const margin = 8
	switch {
	case s.batch == 0 || wire < s.batch:
		return wire
	case wire < 2*s.batch:
		return max(s.batch, minFetchBytes)
	}
	return min(wire, wire/s.batch*s.batch+s.batch/margin) // Batches vary in size.
}

// learn records the sizes of a fetch. cut is the size of the truncated batch at its end, or 0. The
// factor rises at once and falls slowly, because a small fetch costs only a round trip and a large one
// costs memory.
func (s *fetchSize) learn(wire, memory, cut int) {
	if wire == 0 {
		return
	}
	if cut > 0 {
		s.batch = cut
	}
	now := max(float64(memory)/float64(wire), 1)
	if now < s.expand {
		now = s.expand*0.9 + now*0.1
	}
	s.expand = now
}
