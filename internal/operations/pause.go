package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file pauses and resumes consumers and outbox destinations. The type Admin is declared in admin.go.

// MaxNote is the maximum number of characters in the note of a pause, and in any note that the command and the dashboard
// accept.
const MaxNote = 500

// Pause implements inboxadmin.Admin.Pause.
func (a *Admin) Pause(ctx context.Context, consumer string, length time.Duration, note string) (p driver.Pause, err error) {
	if err = cmp.Or(driver.CheckConsumer(consumer), a.checkPause(length, note)); err == nil {
		err = a.requireConsumer(ctx, consumer)
	}
	if err == nil {
		p, err = a.savePause(ctx, driver.Pause{Consumer: consumer, Reason: driver.PauseOperator, Note: note}, length)
	}
	if err != nil {
		return driver.Pause{}, fmt.Errorf("inboxadmin: pause consumer %q: %w", consumer, err)
	}
	return p, nil
}

// Resume implements inboxadmin.Admin.Resume. It ends an operator's pause, and asks the consumer's processes to end the
// pauses that they have begun themselves. wasPaused is false if there was neither.
func (a *Admin) Resume(ctx context.Context, consumer string) (wasPaused bool, err error) {
	if err = driver.CheckConsumer(consumer); err == nil {
		wasPaused, err = a.writeAction(ctx, &PastAction{Action: "resume", Consumer: consumer}, func(run sqlstore.Runner) (bool, error) {
			ended, err := sqlstore.Pauser(run).EndPause(ctx, driver.Pause{Consumer: consumer})
			if err != nil {
				return false, err
			}
			requested, err := pause.RequestResume(ctx, sqlstore.Pauser(run), consumer)
			return ended || requested, err
		})
	}
	if err == nil && !wasPaused {
		err = a.requireConsumer(ctx, consumer)
	}
	if err != nil {
		return false, fmt.Errorf("inboxadmin: resume consumer %q: %w", consumer, err)
	}
	return wasPaused, nil
}

// PauseOutbox implements inboxadmin.Admin.PauseOutbox. unknown reports that the outbox has no trace of the destination.
// The pause is stored even so.
func (a *Admin) PauseOutbox(ctx context.Context, name string, length time.Duration, note string) (p driver.Pause, unknown bool, err error) {
	if err = cmp.Or(checkDestination(name), a.checkPause(length, note)); err == nil {
		unknown, err = a.unknownDestination(ctx, name)
	}
	if err == nil {
		p, err = a.savePause(ctx, driver.Pause{Destination: name, Reason: driver.PauseOperator, Note: note}, length)
	}
	if err != nil {
		return driver.Pause{}, false, fmt.Errorf("inboxadmin: pause destination %q: %w", name, err)
	}
	return p, unknown, nil
}

// ResumeOutbox implements inboxadmin.Admin.ResumeOutbox.
func (a *Admin) ResumeOutbox(ctx context.Context, name string) (wasPaused bool, err error) {
	if err = checkDestination(name); err == nil {
		wasPaused, err = a.writeAction(ctx, &PastAction{Action: "resume", Destination: name}, func(run sqlstore.Runner) (bool, error) {
			return sqlstore.Pauser(run).EndPause(ctx, driver.Pause{Destination: name})
		})
	}
	if err != nil {
		return false, fmt.Errorf("inboxadmin: resume destination %q: %w", name, err)
	}
	return wasPaused, nil
}

// savePause stores an operator's pause together with its entry in the audit log. A zero length means until it is
// resumed.
func (a *Admin) savePause(ctx context.Context, p driver.Pause, length time.Duration) (saved driver.Pause, err error) {
	action := PastAction{Action: "pause", Note: p.Note, Consumer: p.Consumer, Destination: p.Destination}
	_, err = a.writeAction(ctx, &action, func(run sqlstore.Runner) (_ bool, err error) {
		extended := p
		if extended.Note, err = a.noteAfter(ctx, run, &p, length); err != nil {
			return false, err
		}
		if saved, err = sqlstore.Pauser(run).SavePause(ctx, extended, length); !saved.Until.IsZero() {
			action.Detail = "until " + saved.Until.UTC().Format(time.RFC3339)
		}
		return true, err
	})
	return saved, err
}

func (a *Admin) checkPause(length time.Duration, note string) error {
	switch {
	case length < 0:
		return fmt.Errorf("length: %v: must not be negative", length)
	case utf8.RuneCountInString(note) > MaxNote:
		return fmt.Errorf("note: has %d characters, at most %d are allowed", utf8.RuneCountInString(note), MaxNote)
	case !utf8.ValidString(note) || strings.ContainsRune(note, 0):
		return errors.New("note: must be valid UTF-8 without NUL")
	}
	return nil
}

// checkDestination rejects a name that package outbox rejects too.
func checkDestination(name string) error {
	switch {
	case name == "" || len(name) > driver.MaxNameBytes:
		return fmt.Errorf("destination: has %d bytes, must have from 1 to %d", len(name), driver.MaxNameBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) || name != strings.TrimSpace(name):
		return errors.New("destination: must be UTF-8 without control characters or surrounding spaces")
	}
	return nil
}

// unknownDestination reports whether the outbox has no trace of a destination.
func (a *Admin) unknownDestination(ctx context.Context, name string) (unknown bool, err error) {
	// Each of the two conditions on retry_at has its index.
	err = a.read(ctx, statement(`select not exists (select 1 from @inbox_outbox_leases where destination = $1)
  and not exists (select 1 from @inbox_outbox where destination = $1 and retry_at is null)
  and not exists (select 1 from @inbox_outbox where destination = $1 and retry_at is not null)`, name).Scan(&unknown))
	return unknown, err
}

// pauses returns the pauses that operators have stored and those that processes report, without the requests to resume.
func (a *Admin) pauses(ctx context.Context) ([]driver.Pause, error) {
	all, err := a.store.Pauses(ctx, driver.AllPauses)
	return slices.DeleteFunc(all, pause.IsResumeRequest), err
}

// readPauses fills Stats.Pauses, with only the selected consumer's pauses if one is selected.
func (r *statsReader) readPauses(ctx context.Context) (err error) {
	r.stats.Pauses, err = r.admin.pauses(ctx)
	r.stats.Pauses = slices.DeleteFunc(r.stats.Pauses, func(p driver.Pause) bool { return r.only != "" && p.Consumer != r.only })
	return err
}

// ErrAlreadyPaused is wrapped by the error of a pause that may not replace the stored one.
var ErrAlreadyPaused = errors.New("already paused")

// noteAfter locks the stored pause that p would replace, and returns the note to store, which keeps that pause's note. The
// error is ErrAlreadyPaused unless p extends the stored pause, or repeats the call that has stored it. That also holds for
// the same user, because operators may share a name.
func (a *Admin) noteAfter(ctx context.Context, run sqlstore.Runner, p *driver.Pause, length time.Duration) (string, error) {
	stored, found, err := sqlstore.Pauser(run).Lock(ctx, p)
	if err != nil || !found {
		return p.Note, err
	}
	// Read the database's time, and from the audit log the user who has stored that pause.
	var now time.Time
	var user string // stays empty if no action is stored for the pause
	err = run(ctx, statement(`select {now}`).Scan((*column.Time)(&now)), statement(`select actor from @inbox_actions
where message_key = '' and action = 'pause' and consumer = $1 and destination = $2 and acted_at >= {time $3} order by id desc limit 1`,
		p.Consumer, p.Destination, stored.Since.UnixMicro()).Scan(&user))
	if err != nil {
		return "", err
	}
	const between = "; "
	hasNote := strings.HasSuffix(between+stored.Note, between+p.Note)
	end := "someone resumes it"
	replaces := length == 0 && user == a.user && hasNote
	if !stored.Until.IsZero() {
		end = display.Moment(stored.Until, now)
		replaces = length == 0 || !now.Add(length).Before(stored.Until)
	}
	switch {
	case replaces && (hasNote || p.Note == ""):
		return stored.Note, nil
	case replaces:
		return strings.TrimPrefix(stored.Note+between+p.Note, between), nil
	}
	var note string
	if stored.Note != "" {
		note = fmt.Sprintf(", with the note %q", stored.Note)
	}
	return "", fmt.Errorf("%w by %s since %s, until %s%s: that pause stays; to replace it, resume first",
		ErrAlreadyPaused, cmp.Or(user, "an operator"), display.Moment(stored.Since, now), end, note)
}
