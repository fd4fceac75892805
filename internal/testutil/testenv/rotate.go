package testenv

import (
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"testing"
)

// Rotate is for a test that is repeated on several servers or stores. One element of the test's name is among variants.
// In a plain "make test", Rotate skips all variants but one, which the rest of the name selects. So each test runs
// once, and each variant gets some of the tests. CI, "make test-full" and "go test" run them all.
func Rotate(tb testing.TB, variants ...string) {
	tb.Helper()
	hasAllServers := os.Getenv("ACKAFTER_TEST_REQUIRE") == "1"
	if hasAllServers && !isSelected(tb.Name(), variants) {
		Slow(tb)
	}
}

// Slow skips the test in a plain "make test". Unlike a test that calls [FullOnly], it runs in CI and with "go test".
func Slow(tb testing.TB) {
	tb.Helper()
	if os.Getenv("ACKAFTER_TEST_ROTATE") == "1" {
		FullOnly(tb)
	}
}

func isSelected(name string, variants []string) bool {
	elements := strings.Split(name, "/")
	for i, element := range slices.Backward(elements) {
		if variant := slices.Index(variants, element); variant >= 0 {
			rest := strings.Join(slices.Delete(elements, i, i+1), "/")
			return int64(crc32.ChecksumIEEE([]byte(rest)))%int64(len(variants)) == int64(variant)
		}
	}
	return true
}
