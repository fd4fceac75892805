package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// unfinishedView is the part of "pipeline list" about runs that are neither finished nor undone.
type unfinishedView struct {
	Unfinished []unfinishedCall `json:"unfinished,omitempty"`
	Notices    []notice         `json:"notices,omitempty"`
}

// unfinishedCall is an operations.UnfinishedCall as JSON.
type unfinishedCall struct {
	Consumer      string     `json:"consumer"`
	Tenant        string     `json:"tenant,omitempty"`
	MessageKey    string     `json:"message_key"`
	Step          string     `json:"step"`
	CorrelationID string     `json:"correlation_id"`
	StartedAt     time.Time  `json:"started_at"`
	ExpiresAt     *time.Time `json:"expires_at"` // null: never
}

// notice is an operations.Notice as JSON.
type notice struct {
	ID            string    `json:"id"`
	Consumer      string    `json:"consumer"`
	Step          string    `json:"step"`
	CorrelationID string    `json:"correlation_id"`
	StartedAt     time.Time `json:"started_at"`
}

func newNotice(n *operations.Notice) notice {
	return notice{ID: n.ID, Consumer: n.Consumer, Step: n.Step, CorrelationID: n.CorrelationID, StartedAt: n.StartedAt.UTC()}
}

// readUnfinished reads the notices last, because a purge may turn a call into a notice meanwhile.
func (v *unfinishedView) readUnfinished(ctx context.Context, admin *operations.Admin, consumer string, limit int) error {
	calls, err := admin.UnfinishedCalls(ctx, consumer, limit)
	if err != nil {
		return err
	}
	for i := range calls {
		c := &calls[i]
		v.Unfinished = append(v.Unfinished, unfinishedCall{
			Consumer: c.Consumer, Tenant: c.Tenant, MessageKey: c.MessageKey, Step: c.Step, CorrelationID: c.CorrelationID,
			StartedAt: c.StartedAt.UTC(), ExpiresAt: cli.JSONTime(c.ExpiresAt),
		})
	}
	notices, err := admin.Notices(ctx, consumer, limit)
	if err != nil {
		return err
	}
	for i := range notices {
		v.Notices = append(v.Notices, newNotice(&notices[i]))
	}
	return nil
}

func (v *unfinishedView) writeUnfinished(w io.Writer, now time.Time) {
	if len(v.Unfinished) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w, "\nUnfinished calls. They have taken effect, and a retry can continue their run until its key expires:")
	t := newTable(w)
	t.row("CONSUMER", "KEY", "STEP", "BEGAN", "CORRELATION ID", "EXPIRES")
	for i := range v.Unfinished {
		c := &v.Unfinished[i]
		expires := "never"
		if c.ExpiresAt != nil {
			expires = display.Distance(*c.ExpiresAt, now)
		}
		t.row(strings.TrimPrefix(owner(inbox.Key{Consumer: c.Consumer, Tenant: c.Tenant}), "consumer "), display.Shortened(c.MessageKey, keyLimit),
			c.Step, display.Moment(c.StartedAt, now), cmp.Or(c.CorrelationID, "-"), expires)
	}
	t.flush()
}

func (v *unfinishedView) writeNotices(w io.Writer, now time.Time) {
	if len(v.Notices) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w, "\nNotices. Their runs can no longer continue. Settle each call with its system, then run \"ackafter pipeline dismiss NOTICE\":")
	_, _ = fmt.Fprintln(w, "Check your own tables before a refund: a later retry starts a new run with the same correlation id, and may have booked the call.")
	t := newTable(w)
	t.row("NOTICE", "CONSUMER", "STEP", "BEGAN", "CORRELATION ID")
	for _, n := range v.Notices {
		t.row(n.ID, n.Consumer, n.Step, display.Moment(n.StartedAt, now), cmp.Or(n.CorrelationID, "-"))
	}
	t.flush()
}
