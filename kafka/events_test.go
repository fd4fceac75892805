package kafka

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/adapter"
)

func TestLateAcksCount(t *testing.T) {
	t.Parallel()
	var l staleAckLog
	now := time.Now()
	for i, tc := range []struct {
		after time.Duration
		want  int
	}{{0, 1}, {0, 0}, {time.Second, 0}, {adapter.LogInterval, 3}, {adapter.LogInterval, 0}, {2 * adapter.LogInterval, 2}} {
		if got := l.note(now.Add(tc.after)); got != tc.want {
			t.Errorf("ack %d: %d to log, want %d", i, got, tc.want)
		}
	}
}

// Each pause that is logged has a line for its end; one that follows soon is not
// logged.
func TestPauseLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := &strings.Builder{}
		f := &fetcher{
			src:  &Source{log: slog.New(slog.NewTextHandler(log, nil))},
			part: &partition{topicPartition: topicPartition{"orders", 3}},
		}
		pause := func() {
			f.logPause(t.Context(), PauseEvent{Paused: true, For: pauseNotice})
			<-time.After(time.Second)
			f.logPause(t.Context(), PauseEvent{For: time.Second})
		}
		check := func(want int) {
			t.Helper()
			for _, what := range []string{"fetching is paused", "fetching resumes"} {
				if n := len(regexp.MustCompile("level=INFO.*"+what+".*partition=orders/3").FindAllString(log.String(), -1)); n != want {
					t.Errorf("%q is logged %d times, want %d: %s", what, n, want, log)
				}
			}
		}
		for range 10 {
			pause()
		}
		check(1)
		<-time.After(adapter.LogInterval)
		for range 10 {
			pause()
		}
		check(2)
	})
}
