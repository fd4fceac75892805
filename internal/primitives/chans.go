package primitives

// IsClosed reports whether a channel on which nobody sends has been closed. A nil channel is open.
func IsClosed(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

// Notify sends on a channel of capacity 1, unless a signal is already pending.
func Notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
