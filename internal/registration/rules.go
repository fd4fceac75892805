package registration

import (
	"fmt"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file has the rules for a start that compare only bindings (the stored facts about each name, such as its group),
// and read no keys. They are applied again while the bindings are locked, so that only one of two concurrent starts
// gets a group or a queue.

// rejection is a driver.ErrRegistration.
type rejection struct {
	text string
	// resolvedBy reports whether the rejection may no longer apply, given what now runs in this process. It is nil if
	// no other part can resolve the rejection.
	resolvedBy func(company) bool
}

func (r *rejection) Error() string        { return r.text }
func (r *rejection) Is(target error) bool { return target == driver.ErrRegistration }

func reject(format string, args ...any) *rejection {
	return &rejection{text: fmt.Sprintf(format, args...)}
}

// unless sets r.resolvedBy, and returns r.
func (r *rejection) unless(resolvedBy func(company) bool) *rejection {
	r.resolvedBy = resolvedBy
	return r
}

// application is one request of a Part to add bindings, with everything that the rules need to decide on it. wanted has
// the bindings that the start needs. The ledger has what is stored about its own name (own) and about other names
// (others). company is what runs in this process, and instances has the heartbeats of all processes.
type application struct {
	*Part
	ledger
	wanted  set
	company company
	route   Route // of the wanted route, if any

	instances []driver.Instance
}

// checkBindings applies the rule for each wanted binding that the name has not used before, and returns the first
// rejection.
func (a *application) checkBindings() error {
	used := a.own.used()
	for _, b := range a.wanted {
		var err error
		switch {
		case b.Kind == driver.BindsTarget:
			err = a.checkTarget(b)
		// The name has used this binding before, on the same broker.
		case used.meets(a.wanted.named(b), same):
		case b.Kind == driver.BindsTenants, b.Kind == driver.BindsJobKey:
			err = a.checkTenants(b)
		case b.Kind == driver.BindsEventID:
			err = a.checkEventID(b)
		case isOwned(b):
			err = a.checkOwned(b, used.where(isOwned))
		}
		if err != nil {
			return err
		}
	}
	return a.checkModule()
}

// checkTenants rejects an undeclared change between keys with and without a tenant.
func (a *application) checkTenants(b driver.Binding) error {
	if len(a.own.stored.of(b.Kind)) == 0 || a.cfg.Changes.Keys {
		return nil
	}
	return a.otherTenants(driver.Tenancy(b.Name))
}

// otherTenants returns the rejection of a start whose keys have a tenant while the stored keys have none, or the
// reverse. now describes the keys of the start.
func (a *application) otherTenants(now driver.Tenancy) error {
	stored, remedy := "with", "set Config.Tenant as before"
	switch {
	case now == driver.WithTenants && a.cfg.JobTenancy != "":
		stored, remedy = "without", "set no JobConfig.Tenant"
	case a.cfg.JobTenancy != "":
		remedy = "set JobConfig.Tenant as before"
	case now == driver.WithTenants && a.cfg.ServesRequests:
		stored, remedy = "without", "set no Config.Tenant, or in an App pass ackafter.SharedKeys as the caller"
	case now == driver.WithTenants:
		stored, remedy = "without", "set no Config.Tenant"
	case a.cfg.ServesRequests:
		remedy += ", or in an App pass that function as the caller"
	}
	return reject("the keys of %q are stored %s a tenant, so their duplicates would run again. To keep the keys, %s. "+
		"To accept that duplicates of earlier messages run again, set %s.Keys for one deploy", a.cfg.Consumer, stored, remedy, a.changes())
}

// checkTarget rejects a destination that publishes to another topic, exchange or queue than before, unless that is
// declared.
func (a *application) checkTarget(b driver.Binding) error {
	used := a.own.stored
	if len(used) == 0 { // If heartbeats show another target, two services share the name, and both are rejected.
		used = a.own.reported.where(func(other driver.Binding) bool { return !sameName(b, other) })
	}
	if len(used) == 0 || used.meets(a.wanted.named(b), same) || listed(a.cfg.Changes.Adds, b.Name) {
		return nil
	}
	where := display.QuotedList(used.names())
	if len(used.named(b)) > 0 {
		where += " on another broker"
	}
	return reject("the destination %q publishes to %s, and any relay with its name sends its messages. If this is another service, "+
		"give its destination another name. If the destination moves, add %q to outbox.Config.NewTargets", a.cfg.Destination, where, b.Name)
}

// checkOwned rejects a new group or queue if it belongs to another consumer, or if it replaces the name's earlier ones
// without a declaration. owned has those earlier ones.
func (a *application) checkOwned(b driver.Binding, owned set) error {
	// This name has run before the tables had registrations, and nothing shows what it has read. It may have had the
	// group or queue first, so accept it.
	if isOldAndUnknown := a.own.isRegistered && !a.own.IsNew && !a.own.Retired && len(a.own.stored) == 0 && len(owned) == 0; isOldAndUnknown {
		return nil
	}
	for _, name := range a.otherNames() {
		if a.others[name].holds().meets(a.wanted.named(b), same) {
			return reject("the %s %q belongs to the consumer %q, and each of its messages reaches only one reader. If %q is another subscriber, "+
				"give it a %[1]s of its own. If %[3]q was renamed, stop it and run `%[5]s`. If it is gone for good, and its keys are not needed, run "+
				"`ackafter consumer retire %[6]s`", b.Kind, b.Name, name, a.cfg.Consumer, a.renameCommand(name), display.ShellQuote(name))
		}
	}
	// A queue may be declared without its prefix, such as "sqs:". Nothing needs declaring for the name's first group or
	// queue, for a known one on another broker, or if the process also reads an earlier one.
	_, withoutKind, _ := strings.Cut(b.Name, ":")
	isDeclared := listed(a.cfg.Changes.Adds, b.Name) || b.Kind == driver.BindsQueue && listed(a.cfg.Changes.Adds, withoutKind)
	readsBoth := func(c company) bool { return owned.meets(c.uses, sameName) }
	if len(owned) == 0 || len(owned.named(b)) > 0 || isDeclared || readsBoth(a.company) {
		return nil
	}
	return reject("the consumer %q has the group or queue %s, and not the %s %q. If this is another service, give it a name of its own, because "+
		"two services with one name would each skip what the other has handled. If it is the same consumer, add %[4]q to inbox.Config.Changes.Adds",
		a.cfg.Consumer, display.QuotedList(owned.names()), b.Kind, b.Name).unless(readsBoth)
}

func (p *Part) renameCommand(from string) string {
	return "ackafter consumer rename " + display.ShellQuote(from) + " " + display.ShellQuote(p.cfg.Consumer) + " --note 'new name' --yes"
}

// changes returns the public name of the setting behind Config.Changes, for error messages.
func (p *Part) changes() string {
	if p.cfg.ServesRequests {
		return "idempotency.Config.Changes"
	}
	return "inbox.Config.Changes"
}
