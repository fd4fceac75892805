package drivertest

import (
	"reflect"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling/abilities"
)

// feature returns the store as the optional interface I. declared is the value of the field of
// StoreHarness that promises I. If it is false, the rule is skipped.
func feature[I, Tx any](s *storeSuite[Tx], field string, declared bool) I {
	s.Helper()
	if !declared {
		s.Skipf("StoreHarness.%s is not set", field)
	}
	impl, ok := abilities.Find[I](s.Store)
	if !ok {
		s.Fatalf("StoreHarness.%s is set, but %T does not implement %v", field, s.Store, reflect.TypeFor[I]())
	}
	return impl
}

// optional returns the store as the interface I, or skips the rule.
func optional[I, Tx any](s *storeSuite[Tx]) I {
	s.Helper()
	impl, ok := abilities.Find[I](s.Store)
	if !ok {
		s.Skipf("%T does not implement %v", s.Store, reflect.TypeFor[I]())
	}
	return impl
}

func (s *storeSuite[Tx]) parker() driver.Parker {
	return feature[driver.Parker](s, "Parking", s.h.Parking)
}

func (s *storeSuite[Tx]) parkedAdmin() driver.ParkedAdmin {
	return feature[driver.ParkedAdmin](s, "Parking", s.h.Parking)
}

func (s *storeSuite[Tx]) copier() driver.Copier {
	return feature[driver.Copier](s, "Copying", s.h.Copying)
}

func (s *storeSuite[Tx]) crashCounter() driver.CrashCounter {
	return feature[driver.CrashCounter](s, "Marking", s.h.Marking)
}

func (s *storeSuite[Tx]) leaser() driver.Leaser[Tx] {
	return feature[driver.Leaser[Tx]](s, "Leasing", s.h.Leasing)
}

func (s *storeSuite[Tx]) purger() driver.Purger {
	return feature[driver.Purger](s, "Purging", s.h.Purging)
}

func (s *storeSuite[Tx]) peeker() driver.Peeker {
	return feature[driver.Peeker](s, "Peeking", s.h.Peeking)
}

func (s *storeSuite[Tx]) recorder() driver.ReplayRecorder {
	return feature[driver.ReplayRecorder](s, "Recording", s.h.Recording)
}

func (s *storeSuite[Tx]) eraser() driver.Eraser { return optional[driver.Eraser](s) }

// inspector requires the interface only of a store that declares Parking.
func (s *storeSuite[Tx]) inspector() driver.Inspector {
	if s.h.Parking {
		return feature[driver.Inspector](s, "Parking", true)
	}
	return optional[driver.Inspector](s)
}
