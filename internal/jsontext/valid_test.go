package jsontext

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testenv"
)

var validSeeds = []string{
	"", " ", "{}", " [ ] ", "[1,]", "[,1]", "{\"a\":1,}", "{\"a\"}", "{\"a\":}", "{a:1}", "{\"a\":1 \"b\":2}", "[1 2]", "[}", "{]", "]", "}", "{\"a\":[{}],\"b\":{\"c\":[]}}",
	"0", "-0", "01", "-", "1.", ".1", "1.0", "1e", "1e+", "1E-5", "1e5.0", "--1", "+1", "1 1", "tru", "true", "truex", "false", "null", "nul", "\"",
	"\"a", "\"a\"", "\"\\\"", "\"\\u12\"", "\"\\u12G4\"", "\"\\uABcd\"", "\"\\x\"", "\"\\", "\"a\nb\"", "\"\x7f\"", "\"\xff\xfe\"", "\ufeff{}", "{}\x00", "\"12345678\x1f\"", "\"1234567\\n901234567890\"",
	"[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[1]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]",
}

func TestValid(t *testing.T) {
	t.Parallel()
	seeds := validSeeds
	for _, n := range []int{MaxDepth, MaxDepth + 1} {
		seeds = append(seeds, strings.Repeat("[", n)+strings.Repeat("]", n), strings.Repeat(`{"a":`, n)+"1"+strings.Repeat("}", n))
	}
	for _, s := range seeds {
		if got, want := Valid([]byte(s)), json.Valid([]byte(s)); got != want {
			t.Errorf("Valid(%.60q) = %v, json.Valid says %v", s, got, want)
		}
	}
}

// FuzzValid: a body is valid if and only if encoding/json says so.
func FuzzValid(f *testing.F) {
	for _, s := range validSeeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		testenv.BoundAllocation(t, len(b), func() { Valid(b) })
		if got, want := Valid(b), json.Valid(b); got != want {
			t.Errorf("Valid(%q) = %v, json.Valid says %v", b, got, want)
		}
		// One byte less, or changed, tells more of what is nearly right.
		for i := range min(len(b), 100) {
			cut, changed := b[:i], append([]byte(nil), b...)
			changed[i] ^= 1 << (i % 8)
			if Valid(cut) != json.Valid(cut) || Valid(changed) != json.Valid(changed) {
				t.Errorf("%q or %q", cut, changed)
			}
		}
	})
}
