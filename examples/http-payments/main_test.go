package main

import (
	"bytes"
	"strings"
	"testing"
)

func TestStory(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	if err := run(t.Context(), &out, ""); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	for _, want := range []string{
		"three taps in 800 ms, no keys                         3        3 |      3        3\n",
		"three taps in 800 ms, one key                         3        1 |      1        1\n",
		"the answer is lost, the client asks again             2        1 |      1        1\n",
		"another customer sends the same key                   1        1 |      1        1\n",
		"The last answer: 409 Conflict", "Fields that differ: changed: cents.",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output has no %q:\n%s", want, out.String())
		}
	}
}
