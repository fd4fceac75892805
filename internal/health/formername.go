package health

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file notices that a consumer or a middleware has a new name and reads what an older name has read. The
// name is part of every key, so after a rename the handled messages run again. A second subscriber looks the same,
// so the result is only a warning.

// FormerNameCode is the code of the finding.
const FormerNameCode = "renamed"

const (
	// loadTimeout is how long the history may delay a start.
	loadTimeout = 3 * time.Second
	// reloadInterval is the time between two reads of the history while there is a warning.
	reloadInterval = time.Minute
)

// FormerNameConfig configures a FormerNameWatch.
type FormerNameConfig struct {
	Name string
	// Input returns what is equal for the messages of one topic, queue or endpoint, or "" if that is unknown.
	Input func(driver.NameTrace) string
	// Accept has the codes of the findings that an operator has accepted. They are only logged.
	Accept []string
	Log    *slog.Logger
	// Package begins the log messages.
	Package string
}

// FormerNameWatch compares what one name reads with the history. Its methods may be called concurrently.
type FormerNameWatch struct {
	store driver.NameHistorian
	cfg   FormerNameConfig

	hasUnmatched atomic.Bool // spares Note the lock

	mu        sync.Mutex
	unmatched map[string][]string // by input, the older names that have read it and are not in matched
	matched   []string
}

// NewFormerNameWatch does not use the database.
func NewFormerNameWatch(store driver.NameHistorian, cfg FormerNameConfig) *FormerNameWatch {
	return &FormerNameWatch{store: store, cfg: cfg}
}

// Load reads the history. It follows the registration of the name. After an error the FormerNameWatch keeps what it knew.
func (w *FormerNameWatch) Load(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	history, err := w.store.NameHistory(limited, w.cfg.Name)
	if err != nil {
		w.cfg.Log.LogAttrs(ctx, slog.LevelDebug, w.cfg.Package+": the older names could not be read", slog.Any("error", err)) //nolint:sloglint // Package is a constant.
		return
	}
	w.replace(history.Older)
	for _, own := range history.Own {
		w.Note(ctx, own)
	}
}

func (w *FormerNameWatch) replace(all []driver.OlderName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.matched = slices.DeleteFunc(w.matched, func(name string) bool {
		return !slices.ContainsFunc(all, func(o driver.OlderName) bool { return o.Name == name })
	})
	w.unmatched = map[string][]string{}
	for _, older := range all {
		for _, trace := range older.Traces {
			input := w.cfg.Input(trace)
			isKnown := slices.Contains(w.matched, older.Name) || slices.Contains(w.unmatched[input], older.Name)
			if input != "" && !isKnown {
				w.unmatched[input] = append(w.unmatched[input], older.Name)
			}
		}
	}
	w.hasUnmatched.Store(len(w.unmatched) > 0)
}

// Note precedes the handler of a message. It logs a warning once for each older name that has read the same input.
func (w *FormerNameWatch) Note(ctx context.Context, message driver.NameTrace) {
	if !w.hasUnmatched.Load() {
		return
	}
	input := w.cfg.Input(message)
	w.mu.Lock()
	defer w.mu.Unlock() // No other handler starts before the warning is logged.
	for _, older := range w.unmatched[input] {
		if !slices.Contains(w.matched, older) {
			w.matched = append(w.matched, older)
			found := []driver.Finding{w.finding(older)}
			AcceptFindings(found, w.cfg.Accept)
			LogFindings(ctx, w.cfg.Log, w.cfg.Package+": check", found)
		}
	}
	delete(w.unmatched, input)
	w.hasUnmatched.Store(len(w.unmatched) > 0)
}

// Run ends the warning about a name that was retired, or whose keys have expired. It returns when ctx is canceled.
func (w *FormerNameWatch) Run(ctx context.Context) {
	for retry.Sleep(ctx, reloadInterval) {
		if len(w.Names()) > 0 {
			w.Load(ctx)
		}
	}
}

// Names returns the older names for Health. It returns none if the finding is accepted.
func (w *FormerNameWatch) Names() []string {
	if slices.Contains(w.cfg.Accept, FormerNameCode) {
		return nil
	}
	return w.sorted()
}

func (w *FormerNameWatch) sorted() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(slices.Values(w.matched))
}

// Findings returns the findings that Note has logged, before they were accepted.
func (w *FormerNameWatch) Findings() (found []driver.Finding) {
	for _, older := range w.sorted() {
		found = append(found, w.finding(older))
	}
	return found
}

// finding does not name the input, because the path of a webhook may hold a secret.
func (w *FormerNameWatch) finding(older string) driver.Finding {
	return driver.Finding{
		Code: FormerNameCode, Severity: driver.SeverityWarning, Setting: "consumer " + w.cfg.Name, Value: older + " has read the same input",
		Meaning: formerNameMeaning(w.cfg.Name, older), Advice: formerNameAdvice(w.cfg.Name, older),
	}
}

// FormerNameWarning returns the text for Health about an older name.
func FormerNameWarning(name, older string) string {
	return formerNameMeaning(name, older) + " " + formerNameAdvice(name, older)
}

func formerNameMeaning(name, older string) string {
	return fmt.Sprintf("%q is a newer name, and reads what %q has read with the same key. If it was renamed, what %[2]q has handled "+
		"runs again when it is redelivered or retried, because the name is part of every key.", name, older)
}

func formerNameAdvice(name, older string) string {
	return fmt.Sprintf("Keep the name %q, or stop both and run `ackafter consumer rename %s %s --merge`. If both are meant to handle each message, "+
		"add %q to Config.AcceptFindings.", older, display.ShellQuote(older), display.ShellQuote(name), FormerNameCode)
}
