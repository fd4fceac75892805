package idempotency

import (
	"net/http"
	"strings"
	"testing"
)

// Whatever a client sends: a key that is taken is short visible ASCII, and is the same key when
// it is quoted.
func FuzzReadKey(f *testing.F) {
	for _, seed := range []string{"", "a-1", `"a-1"`, `"a\"\\"`, `"a`, `"a"b`, "a,b", " a ", "a\x00", strings.Repeat("k", 256), `"\`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		key, rule := readKey(http.Header{"Idempotency-Key": {value}}, HeaderKey)
		if (key == "") == (rule == "") {
			t.Fatalf("%q: key %q, rule %q", value, key, rule)
		}
		if key == "" {
			return
		}
		if len(key) > maxKey || strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r > '~' }) {
			t.Errorf("%q: key %q", value, key)
		}
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(key) + `"`
		if again, rule := readKey(http.Header{"Idempotency-Key": {quoted}}, HeaderKey); again != key {
			t.Errorf("%q: key %q, quoted %q (%s)", value, key, again, rule)
		}
	})
}
