package inboxsql

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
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
	canSave := hasSettings && !r.hasFailed() && !usage.RowCount // Saving would replace that count.
	if !canSave {
		return nil
	}
	for _, name := range call.settings(usage) {
		if call.owner == nil { // A transaction may roll back, see commitSettings.
			delete(r.inner.forCommit, name)
		}
		if c == nil || slices.ContainsFunc(c.settings, func(s setting) bool { return s.name == name }) {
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

// settings returns the names of the settings that the call assigns.
func (call *joinedCall) settings(usage sqltext.SessionUsage) []string {
	names := slices.Clip(usage.Settings)
	for _, arg := range call.args {
		if !slices.Contains(usage.SettingParameters, arg.Ordinal) {
			continue
		}
		if name := strings.ToLower(fmt.Sprint(arg.Value)); sqltext.CanRestore(name) {
			names = append(names, name)
		}
	}
	return names
}

// useSettingsOf puts the settings of c in force. Those of a checkout that has ended stay, but see commitSettings.
func (r *run) useSettingsOf(ctx context.Context, c *checkout) error {
	previous := r.inner.inForce
	if previous == c || r.hasFailed() {
		return nil
	}
	r.inner.inForce = c
	if previous.hidesSettings() {
		if err := r.exchange(ctx, previous.settings); err != nil {
			return err
		}
		r.keepForCommit(previous.settings)
	}
	if c == nil {
		return nil
	}
	return r.exchange(ctx, c.settings)
}

func (c *checkout) hidesSettings() bool {
	return c != nil && (!c.returned.Load() || slices.ContainsFunc(c.settings, setting.isCommitted))
}

func (s setting) isCommitted() bool { return s.setBy != nil && !s.setBy.isOpen() }

// commitSettings lets the transaction's settings stay for the handler's later statements, as the manual promises for serial code.
// Otherwise they remain the checkout's, because a call that has waited for the session's lock is not a later one.
func (t *innerTx) commitSettings() {
	in := &t.run.inner
	for _, s := range t.from.settings {
		if s.setBy == t {
			delete(in.forCommit, s.name)
		}
	}
	isSerial := !in.isConcurrent && !slices.ContainsFunc(in.stack, (*innerTx).isOpen)
	if isSerial {
		t.takeSettings()
	}
}

// keepForCommit notes the hidden settings of committed transactions. Their deferred triggers run at the real commit, and may read them.
func (r *run) keepForCommit(hidden []setting) {
	for _, s := range hidden {
		if !s.isCommitted() || !r.store.isPostgres() {
			continue
		}
		if r.inner.forCommit == nil {
			r.inner.forCommit = map[string]string{}
		}
		r.inner.forCommit[s.name] = s.other
	}
}

// restoreForCommit puts those settings in force when the handler has returned. A role comes last, because it could forbid the others.
func (r *run) restoreForCommit(ctx context.Context) error {
	canCommit := !r.hasFailed() && r.refusal == nil && r.session.lost == nil
	if !canCommit || len(r.inner.forCommit) == 0 {
		return nil
	}
	role := r.inner.forCommit["role"]
	delete(r.inner.forCommit, "role")
	all := append(slices.Collect(maps.Values(r.inner.forCommit)), role)
	return r.session.checkError(ctx, r.session.execLocked(ctx, strings.Join(all, ";")), false)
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
