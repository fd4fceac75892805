package bench

import (
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// Every part runs, delivers its messages and prints its rows.
func TestOutboxParts(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	o := outboxOptions{parts: outboxParts, reps: 1, messages: 150, slow: 20, large: 300, samples: 2, idle: 10 * time.Millisecond}
	var out strings.Builder
	if err := measureOutbox(t.Context(), testServers(t), &o, &out, t.Output()); err != nil {
		t.Fatal(err)
	}
	want := []string{"prompt commit", "late commit", "statements/s", "due to confirm", "behind a backlog"}
	for _, part := range outboxParts {
		for _, c := range o.cases(part) {
			want = append(want, c.title)
		}
	}
	for _, row := range want {
		if !strings.Contains(out.String(), row) {
			t.Errorf("%q is missing from:\n%s", row, &out)
		}
	}
}
