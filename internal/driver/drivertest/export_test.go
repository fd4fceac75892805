package drivertest

import (
	"testing"
	"time"
)

// TryRule runs one rule of RunStore by its name and reports through tb. It tells
// whether there is such a rule.
func TryRule[Tx any](tb testing.TB, h *StoreHarness[Tx], name string, timeout time.Duration) bool {
	for _, r := range storeRules[Tx]() {
		if r.name == name {
			r.timeout = timeout
			r.try(tb, h, "")
			return true
		}
	}
	return false
}

// CopyRules returns the names of the rules about copies of dead letters.
func CopyRules[Tx any]() []string {
	var names []string
	for _, r := range copyRules[Tx]() {
		names = append(names, r.name)
	}
	return names
}

// ParkingRules returns the names of the rules about parked messages.
func ParkingRules[Tx any]() []string {
	var names []string
	for _, rules := range [][]storeRule[Tx]{retryRules[Tx](), leasedRowRules[Tx](), laneRules[Tx](), turnRules[Tx](), retryRaceRules[Tx](), parkedAdminRules[Tx]()} {
		for _, r := range rules {
			names = append(names, r.name)
		}
	}
	return names
}

// PurgeRules returns the names of the rules about the purge.
func PurgeRules[Tx any]() []string {
	var names []string
	for _, r := range append(purgeRules[Tx](), horizonRules[Tx]()...) {
		names = append(names, r.name)
	}
	return names
}

// ReplayRules returns the names of the rules about the counts of duplicates.
func ReplayRules[Tx any]() []string {
	var names []string
	for _, r := range replayRules[Tx]() {
		names = append(names, r.name)
	}
	return names
}

// LeaseRules returns the names of the rules about leased keys.
func LeaseRules[Tx any]() []string {
	var names []string
	for _, r := range append(leaseRules[Tx](), stepRules[Tx]()...) {
		names = append(names, r.name)
	}
	return names
}
