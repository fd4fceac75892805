package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

const showHelp = `Show how a message key was first handled: by which consumer and worker, when, from
which source position, and with what result. The key's parked messages and dead letters
are listed too, and so are the actions of operators. A webhook is also found by its event id.

KEY is the business key as stored. Its parts are joined by "|", and a "|" or "\" inside
a part is escaped with "\", so quote it for the shell. By default the command searches all
consumers and tenants, and shows only the size of a stored result. --full shows the result
and every field for each consumer. A pipeline run also lists its steps, and with --full
their requests and results. Times are UTC.

WINDOW shows when the key expires. Until then, a message with this key is a replay.
Afterwards a later event with this key runs. The original message is still rejected as
outside the window if its position or event time identifies it, even after the purge.

REPLAYS shows how many duplicates arrived after the key was handled, and the time and source
of the last one. Services save the counts every few seconds (Config.RecordReplays). "At least"
means that too many keys were replayed at once to count each one. The service also logs each
replay as "inbox: message" with outcome=replay, the key, its source and its position.

If no key is exactly KEY, the command lists up to 100 keys that begin with it. It prefers
whole parts: "4711" lists "4711|paid", and "47110|paid" only if there is no such key.
After a key that exists, it lists those with further parts.
--prefix lists every key that begins with KEY, up to --limit. The lists are ordered by
tenant, consumer and key. In STATE, "parked" counts messages that will get another attempt.
WHEN is when the key was claimed, or else when its newest message was parked. A search is
faster with --tenant if there are many tenants.

Jobs and timers are listed too, if KEY is or begins their key, their timer's id, or the key of
the message or request that added them (CAUSE). WHEN is the due time, the last failure or the run.
That search ends after half of --timeout, and then says that jobs may be missing.

The exit code is 3 if no key or timer's id is exactly KEY, or with --prefix if none begins with it.`

func (p *program) showCommand() *cobra.Command {
	var (
		f            operations.KeyFilter
		full, prefix bool
		limit        int
	)
	command := &cobra.Command{
		Use:   "show KEY",
		Short: "Show who first handled a message key, when, and with what result",
		Long:  showHelp,
		Example: `  ackafter show 'A1|order.paid'
  ackafter show 'A1|order.paid' --consumer billing --full
  ackafter show --prefix A1 --limit 20
  ackafter show --json -- '-17|refund'`,
		Args: arguments("KEY"),
		RunE: func(command *cobra.Command, args []string) error {
			switch {
			case prefix && full:
				return cli.Usagef("--full cannot be used with --prefix")
			case !prefix && command.Flags().Changed("limit"):
				return cli.Usagef("--limit requires --prefix")
			case limit < 1 || limit > maxLimit:
				return cli.Usagef("--limit %d: must be from 1 to %d", limit, maxLimit)
			}
			f.MessageKey = args[0]
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				if prefix {
					return p.showPrefix(ctx, db, f, limit, now)
				}
				return p.showKey(ctx, db, f, full, now)
			})
		},
	}
	flags := command.Flags()
	flags.StringVar(&f.Consumer, "consumer", "", "only this `consumer` (default: all)")
	flags.StringVar(&f.Tenant, "tenant", "", "only this `tenant` (default: all)")
	flags.BoolVar(&full, "full", false, "show stored results and every field for each consumer")
	flags.BoolVar(&prefix, "prefix", false, "list the keys that begin with KEY")
	flags.IntVar(&limit, "limit", 100, "maximum `number` of keys that --prefix lists")
	return command
}

// showKey shows all that is stored about one key. If the key is unknown, it lists similar keys or explains how keys are
// built, and returns the error for the exit code 3.
func (p *program) showKey(ctx context.Context, db *database, f operations.KeyFilter, full bool, now time.Time) error {
	history, err := db.admin.History(ctx, f)
	if err != nil {
		return err
	}
	// If the argument is the event id of exactly one webhook key, show that key instead.
	if events := history.Similar.Keys; history.Similar.Match == operations.MatchEvent && len(events) == 1 {
		f.MessageKey = events[0].MessageKey
		if history, err = db.admin.History(ctx, f); err != nil {
			return err
		}
	}
	v := &keyView{key: f.MessageKey, records: history.Records, parked: history.Parked, actions: history.Actions, running: history.Running, similar: history.Similar, now: now, full: full}
	if v.jobs, err = db.admin.FindJobs(ctx, operations.JobSearch{Text: f.MessageKey, Tenant: f.Tenant, Consumer: f.Consumer}); err != nil {
		return err
	}
	switch {
	case v.known() || v.namesJob():
		return p.show(v)
	case v.jobs.TimedOut:
		return cmp.Or(p.show(v), errJobsUnknown)
	case len(v.similar.Keys)+len(v.jobs.Jobs) == 0:
		return p.showNothing(ctx, db, f, v, "no record of the key "+searched(f)+": it was never handled, or it expired and was purged")
	}
	if err := p.show(v); err != nil {
		return err
	}
	return cli.NotFound("no key is exactly " + searched(f) + `: pass one of the listed keys, or list all that begin with it with "ackafter show --prefix"`)
}

// errJobsUnknown replaces the exit code 3 if a job may exist.
var errJobsUnknown = errors.New("there is no such key, but the search for jobs ran out of time: pass --tenant, --consumer or a higher --timeout")

// showNothing returns the error for a search that found no key, with hints on how keys are built. With --json it also
// prints the empty view.
func (p *program) showNothing(ctx context.Context, db *database, f operations.KeyFilter, empty view, headline string) error {
	horizons, err := db.admin.Horizons(ctx, f.Consumer)
	if err != nil {
		return err
	}
	consumers, err := db.admin.Consumers(ctx)
	if err != nil {
		return err
	}
	if p.json {
		if err := p.show(empty); err != nil {
			return err
		}
	}
	return cli.NotFound(headline + escapeHint(f.MessageKey) + consumersHint(consumers[:min(len(consumers), cli.MaxListedConsumers)], horizons))
}

// searched names the key of f, with its consumer and tenant.
func searched(f operations.KeyFilter) string {
	text := quoted(display.Shortened(f.MessageKey, 200))
	if f.Consumer != "" {
		text += " for consumer " + quoted(f.Consumer)
	}
	if f.Tenant != "" {
		text += " in tenant " + quoted(f.Tenant)
	}
	return text
}

// consumersHint says how the consumers build their keys, and how far those were purged.
func consumersHint(consumers []operations.Consumer, horizons []inbox.Horizon) string {
	if len(consumers) == 0 {
		return "\nNo consumer has ever run with this database."
	}
	var b strings.Builder
	b.WriteString("\nKeys are found by their beginning, and case matters. Consumers and their key definitions:\n")
	t := newTable(&b)
	for _, c := range consumers {
		t.row("  "+c.Name, c.KeyDefinition, purgedUpTo(horizons, c.Name))
	}
	t.flush()
	return b.String()
}

// quoted quotes s as the user would type it, without doubling a "\".
func quoted(s string) string { return `"` + display.Printable(s) + `"` }

// escapeHint explains escaping, for a user who built a key from its fields by hand. It is empty if the
// key has no character to escape.
func escapeHint(key string) string {
	if !strings.ContainsAny(key, `|\`) {
		return ""
	}
	return "\n" + `Inside a field, a "|" is stored as "\|", and a "\" as "\\".`
}

// purgedUpTo describes how far a consumer's keys have been purged. It is empty if none were. A horizon records up to
// which position or event time the purge has deleted keys. One without a Source covers the whole consumer.
func purgedUpTo(horizons []inbox.Horizon, consumer string) string {
	text := ""
	for i := range horizons {
		h := &horizons[i]
		switch {
		case h.Consumer != consumer:
		case h.Source == "" && !h.EventTime.IsZero():
			return "purged: events up to " + h.EventTime.UTC().Format(display.MomentLayout)
		case h.Position.Known:
			text = "purged: positions of its sources (ackafter stats --partitions)"
		}
	}
	return text
}

// showPrefix lists the keys that begin with f.MessageKey.
func (p *program) showPrefix(ctx context.Context, db *database, f operations.KeyFilter, limit int, now time.Time) error {
	found, err := db.admin.Search(ctx, operations.SearchRequest{
		Text: f.MessageKey, Consumer: f.Consumer, Tenant: f.Tenant, Match: operations.MatchPrefix, Limit: limit,
	})
	if err != nil {
		return err
	}
	v := &prefixView{prefix: f.MessageKey, found: found, now: now}
	if v.jobs, err = db.admin.FindJobs(ctx, operations.JobSearch{Text: f.MessageKey, Prefix: true, Tenant: f.Tenant, Consumer: f.Consumer, Limit: limit}); err != nil {
		return err
	}
	if len(found.Keys)+len(v.jobs.Jobs) > 0 {
		return p.show(v)
	} else if v.jobs.TimedOut {
		return errJobsUnknown
	}
	return p.showNothing(ctx, db, f, v, "no key begins with "+searched(f))
}

// prefixView is what "show --prefix" shows. The type implements view (see program.go): text writes the output for
// people, and data returns the value for --json.
type prefixView struct {
	prefix string
	found  operations.SearchResult
	jobs   operations.FoundJobs
	now    time.Time
}

func (v *prefixView) data() any {
	return struct {
		Prefix  string     `json:"prefix"`
		Matches []keyMatch `json:"matches"`
		More    bool       `json:"more_matches"`
		foundJobs
	}{v.prefix, newKeyMatches(v.found), hasMore(v.found), newFoundJobs(&v.jobs)}
}

func (v *prefixView) text(w io.Writer) {
	if len(v.found.Keys) > 0 {
		writeMatches(w, v.found, v.now)
	}
	if hasMore(v.found) {
		_, _ = fmt.Fprintln(w, "There are more: pass a longer prefix, --consumer, --tenant or a higher --limit.")
	}
	writeFoundJobs(w, &v.jobs, v.now, len(v.found.Keys) == 0)
}

// keyMatch is an operations.FoundKey as JSON.
type keyMatch struct {
	Consumer   string `json:"consumer"`
	Tenant     string `json:"tenant,omitempty"`
	MessageKey string `json:"message_key"`
	// Status is empty if the key has only parked messages.
	Status inbox.Status `json:"status"`
	At     *time.Time   `json:"at"`
	// These count the key's parked messages.
	Pending   int `json:"pending"`
	Dead      int `json:"dead"`
	Discarded int `json:"discarded"`
	Overtaken int `json:"overtaken,omitempty"`
}

func newKeyMatches(found operations.SearchResult) []keyMatch {
	matches := make([]keyMatch, len(found.Keys))
	for i, k := range found.Keys {
		matches[i] = keyMatch{
			Consumer: k.Consumer, Tenant: k.Tenant, MessageKey: k.MessageKey, Status: k.Status, At: cli.JSONTime(k.At),
			Pending: k.Pending, Dead: k.Dead, Discarded: k.Discarded, Overtaken: k.Overtaken,
		}
	}
	return matches
}

// hasMore reports whether the search stopped at its limit.
func hasMore(found operations.SearchResult) bool { return found.Next != inbox.Key{} }

// writeMatches writes one line per key. It does not cut long keys, because the user passes one to "show" next.
func writeMatches(w io.Writer, found operations.SearchResult, now time.Time) {
	tenants := slices.ContainsFunc(found.Keys, func(k operations.FoundKey) bool { return k.Tenant != "" })
	t := newTable(w)
	row := func(key, consumer, tenant, state, when string) {
		if tenants {
			t.row(key, consumer, tenant, state, when)
		} else {
			t.row(key, consumer, state, when)
		}
	}
	row("KEY", "CONSUMER", "TENANT", "STATE", "WHEN")
	for i := range found.Keys {
		k := &found.Keys[i]
		row(k.MessageKey, k.Consumer, k.Tenant, matchState(k), display.Moment(k.At, now))
	}
	t.flush()
}

// matchState summarizes a key, as in "handled, 2 dead".
func matchState(k *operations.FoundKey) string {
	var parts []string
	switch k.Status {
	case "":
	case inbox.StatusProcessing:
		parts = append(parts, "unfinished")
	default:
		parts = append(parts, "handled")
	}
	count := func(n int, state string) {
		if n > 0 {
			parts = append(parts, strconv.Itoa(n)+" "+state)
		}
	}
	count(k.Dead, "dead")
	count(k.Overtaken, "of them overtaken")
	count(k.Pending, "parked")
	count(k.Discarded, "discarded")
	return strings.Join(parts, ", ")
}

// near returns similar keys that the user may have meant instead of k.MessageKey, those with dead letters first. They are
// only a hint for a command that found nothing, so an error is ignored.
func (p *program) near(ctx context.Context, db *database, k inbox.Key) []string {
	found, _ := p.Timed(ctx, func(ctx context.Context) (operations.SearchResult, error) {
		return db.admin.Search(ctx, operations.SearchRequest{Text: k.MessageKey, Consumer: k.Consumer, Tenant: k.Tenant, Match: operations.MatchNear})
	})
	slices.SortStableFunc(found.Keys, func(a, b operations.FoundKey) int { return b.Dead - a.Dead })
	return otherKeys(found.Keys, k.MessageKey)
}

// otherKeys returns up to nearKeys distinct message keys of found that differ from key.
func otherKeys(found []operations.FoundKey, key string) (keys []string) {
	keys = display.OtherKeys(key, found, func(k operations.FoundKey) string { return k.MessageKey })
	return keys[:min(len(keys), nearKeys)]
}

func nearText(keys []string) string {
	return "The key must match exactly. Similar keys: " + display.QuotedList(keys)
}

// warnOfNear adds a warning that lists the keys similar to k, if there are any, and returns those keys.
func (p *program) warnOfNear(ctx context.Context, db *database, k inbox.Key) []string {
	keys := p.near(ctx, db, k)
	if len(keys) > 0 {
		p.warnings = append(p.warnings, nearText(keys))
	}
	return keys
}

// nearHint returns a line that lists the keys similar to k, for the end of an error's text. It returns "" if there are
// none.
func (p *program) nearHint(ctx context.Context, db *database, k inbox.Key) string {
	if keys := p.near(ctx, db, k); len(keys) > 0 {
		return "\n" + nearText(keys)
	}
	return ""
}

// filteredKey returns the key that a filter selects, as the argument for a search for similar keys.
func filteredKey(f *driver.ParkedFilter) inbox.Key {
	return inbox.Key{Tenant: f.Tenant, Consumer: f.Consumer, MessageKey: f.MessageKey}
}
