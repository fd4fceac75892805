package inboxsql

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/inbox/internal/dialect"
	"github.com/ackafter/ackafter/inbox/internal/sqltext"
)

// What an open transaction or a *sql.Conn of a JoinedDB has SET must not apply to the calls beside it. Defaults, policies and
// triggers read settings too, so no SQL text shows whether a call depends on one. The store therefore exchanges the values
// whenever the session passes from one checkout to another. The caller of these methods holds the session's lock.

// setting is one that a checkout has assigned.
type setting struct {
	name string
	// other is the statement that gives it the value which is not in force: the checkout's or the handler's.
	other string
	slot  int      // of that value; it alternates between an even number and the next
	setBy *innerTx // nil outside a transaction
}

// saveSettings notes the handler's values before a statement assigns others.
func (r *run) saveSettings(ctx context.Context, call *joinedCall, usage sqltext.SessionUsage) error {
	d, hasSettings := r.store.dialect.(dialect.Settings)
	c := call.from
	canSave := hasSettings && r.failed == nil && !usage.RowCount // Saving would replace that count.
	if c == nil || !canSave {
		return nil
	}
	for _, name := range usage.Settings {
		if slices.ContainsFunc(c.settings, func(s setting) bool { return s.name == name }) {
			continue
		}
		r.inner.lastSlot += 2
		restore, err := d.SaveSetting(ctx, r.readTexts, name, r.inner.lastSlot)
		if err != nil {
			return err
		}
		c.settings = append(c.settings, setting{name: name, other: restore, slot: r.inner.lastSlot, setBy: call.owner})
	}
	return nil
}

// useSettingsOf puts the settings of c in force. Those of a checkout that has ended stay.
func (r *run) useSettingsOf(ctx context.Context, c *checkout) error {
	previous := r.inner.inForce
	if previous == c || r.failed != nil {
		return nil
	}
	r.inner.inForce = c
	for _, side := range []*checkout{previous, c} {
		if side == nil || side.returned.Load() {
			continue
		}
		if err := r.exchange(ctx, side.settings); err != nil {
			return err
		}
	}
	return nil
}

// exchange gives each setting its other value. It reverses their order, because a role may forbid what was set before it.
func (r *run) exchange(ctx context.Context, settings []setting) error {
	d, _ := r.store.dialect.(dialect.Settings)
	slices.Reverse(settings)
	for i := range settings {
		s := &settings[i]
		s.slot ^= 1
		restore, err := d.SaveSetting(ctx, r.readTexts, s.name, s.slot)
		if err != nil {
			return err
		}
		if err := r.send(ctx, s.other); err != nil {
			return err
		}
		s.other = restore
	}
	return nil
}

// takeSettings removes the settings that the transaction has assigned from its checkout, and returns them.
func (t *innerTx) takeSettings() (own []setting) {
	t.from.settings = slices.DeleteFunc(t.from.settings, func(s setting) bool {
		if s.setBy == t {
			own = append(own, s)
		}
		return s.setBy == t
	})
	return own
}
