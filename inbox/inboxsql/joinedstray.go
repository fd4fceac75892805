package inboxsql

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/handling"
)

// This file reports calls on a JoinedDB that belong to no running handler. Their callers often ignore the error.

const remedyContext = "pass the handler's context to every call; for other code, use the pool or set JoinConfig.PoolOutsideHandlers"

// refuseStrayCall records a call without a handler's context, and returns its error.
func (p *poolRuns) refuseStrayCall() error {
	site := callSite()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.strayCall = time.Now()
	p.straySite = site
	return fmt.Errorf("inboxsql: the context of this call on JoinedDB belongs to no handler (at %s): %s", site, remedyContext)
}

// strayCallSince returns an error if a handler that began at start may have ignored that of refuseStrayCall.
func (p *poolRuns) strayCallSince(start time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.strayCall.Before(start) {
		return nil
	}
	return fmt.Errorf("JoinedDB refused a call without a handler's context while this handler ran (at %s): %s", p.straySite, remedyContext)
}

// warnIfLate logs the first call that has failed after its handler returned, because no run is left to fail. It returns err.
func warnIfLate(ctx context.Context, handler *handling.Cause, err error) error {
	hasFailed := err != nil && ctx.Err() == nil // With an ended context it would fail on a pool too.
	if hasFailed && handler.Scope != nil && handler.Scope.IsFirstLateCall() {
		cmp.Or(handler.Logger, slog.Default()).WarnContext(ctx,
			"JoinedDB refused a call after its handler had returned: wait for the goroutine, or use inbox.AfterCommit", "caller", callSite())
	}
	return err
}

// callSite returns the file and line from which the application has called the JoinedDB. It passes over
// libraries such as ORMs, unless the stack has nothing else.
func callSite() (site string) {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if passesCallOn(frame.Function) {
			continue
		}
		place := fmt.Sprintf("%s:%d", frame.File, frame.Line)
		isLibrary := strings.Contains(frame.File, "@v") || strings.Contains(frame.File, "/vendor/")
		if !isLibrary {
			return place
		}
		site = cmp.Or(site, place)
	}
	return cmp.Or(site, "a go statement")
}

func passesCallOn(function string) bool {
	for _, prefix := range []string{"github.com/ackafter/ackafter/inbox/inboxsql.", "database/sql.", "runtime.", "reflect.", "sync.", "net/http."} {
		if strings.HasPrefix(function, prefix) {
			return true
		}
	}
	return false
}
