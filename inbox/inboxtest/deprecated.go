package inboxtest

import (
	"testing"

	"github.com/ackafter/ackafter/internal/driver/drivertest"
)

// These types are now in package drivertest.
//
// Deprecated: Use package drivertest.
//
//nolint:revive // One comment covers the group.
type (
	StoreHarness[Tx any] = drivertest.StoreHarness[Tx]
	StoreFixture[Tx any] = drivertest.StoreFixture[Tx]
	Ending[Tx any]       = drivertest.Ending[Tx]
)

// RunStore calls drivertest.RunStore.
//
// Deprecated: Use drivertest.RunStore.
func RunStore[Tx any](t *testing.T, h drivertest.StoreHarness[Tx]) {
	t.Helper()
	drivertest.RunStore(t, h)
}
