package swarm

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
)

// journal holds the log lines of the test and of all processes.
type journal struct {
	mu   sync.Mutex
	text strings.Builder
}

func (j *journal) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(line)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// history returns the lines about the events with e's key, and those about faults of the whole system. e may be nil.
func (j *journal) history(e *event) string {
	pattern := `msg=FAULT`
	if e != nil {
		pattern += fmt.Sprintf(`|\b(%s|%s)\b`, e.id(), e.key)
	}
	wanted := regexp.MustCompile(pattern)
	var lines strings.Builder
	for line := range strings.Lines(j.String()) {
		if wanted.MatchString(line) {
			fmt.Fprintf(&lines, "%.330s\n", strings.TrimSpace(line))
		}
	}
	return lines.String()
}

// violates reports the first violation of each rule. e may be nil.
func (w *world) violates(r rule, e *event, format string, args ...any) {
	w.mu.Lock()
	again := w.broken[r]
	w.broken[r] = true
	w.mu.Unlock()
	if again {
		return
	}
	detail := fmt.Sprintf(format, args...)
	w.log.Error("VIOLATION", "event", e, "detail", detail)
	w.t.Errorf("seed %d violates %q (%s): %v: %s\n%s", w.seed, r.sentence, r.page, e, detail, w.journal.history(e))
}

// report says what the seed has done, and how to try a failed one again.
func (w *world) report() {
	w.t.Logf("seed %d: %d processes, %d events, %d runs, %d effects; features: %s",
		w.seed, len(w.fleet), len(w.events), len(w.runs), w.count(`select count(*) from effects`), w.featureSet)
	if !w.t.Failed() {
		return
	}
	w.t.Logf("try it again: go -C integration_test test ./swarm -run '%s$' -count 20 -failfast -first %d -seeds 1 -steps %d -on '%s' -off '%s'",
		path.Dir(w.t.Name()), w.seed, *stepCount, forcedOn, forcedOff)
	if *logFolder == "" {
		return
	}
	file := filepath.Join(*logFolder, strings.ReplaceAll(w.t.Name(), "/", "-")+".log")
	if err := os.WriteFile(file, fmt.Appendf(nil, "%+v\n%s", w.config, &w.journal), 0o600); err != nil {
		w.t.Error(err)
	}
}
