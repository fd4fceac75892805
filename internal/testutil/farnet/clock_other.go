//go:build !linux

package farnet

func newClock() (clock, error) { return runtimeClock{}, nil }
