// Package drivertest tests a store against the rules of package driver. A store's test is a
// [StoreHarness] and one call of [RunStore].
package drivertest
