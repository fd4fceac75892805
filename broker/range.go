package broker

// Range is a Source that reads a fixed range without consuming it, such as a topic's records between two
// offsets or the lines of a file. It is for tools that inspect or copy messages.
//
// At the end of the range, Receive returns an unwrapped io.EOF, and does so on every later call.
// Settling a delivery has no effect. No group, queue or file records what was read, and nothing is
// redelivered.
type Range interface {
	Source

	// Progress returns how much of the range has been delivered, and its total size, in a unit that the
	// source chooses (records, bytes). total is 0 while it is unknown, and may be too high if records were
	// removed. Progress makes no request and may be called concurrently.
	Progress() (done, total int64)
}
