// Package tables is the single list of ackafter's tables and of the privileges that they need. The checks for every
// kind of database read it. Tests compare it with the migrations, and with the docs' list of tables and steps for
// moving the database.
package tables

// Table describes a table that a migration creates.
type Table struct {
	Name string
	// Version is the migration that creates the table.
	Version int
	// Needs has the privileges that each use of the table needs. Inspect needs no entry.
	Needs map[Use]Privilege
	// Readers are the components whose work depends on seeing all of the table's rows.
	Readers Reader
	// Key has the columns that must be unique for an upsert or a claim, in alphabetical order. It may be empty.
	Key string
	// Sequenced means that the column id has a sequence.
	Sequenced bool
	// Distributed means that Citus shards the table by tenant.
	Distributed bool
	// Impact says what happens if the table loses its rows or its unique key. It is empty in the worst case, in which
	// messages are lost or run twice.
	Impact string
}

// Reader is a set of the components that read a table.
type Reader int

// The components.
const (
	Consumer Reader = 1 << iota
	Relay
)

const (
	replayImpact = "ackafter show then counts too few replays. Messages are handled as usual."
	lossImpact   = "Commits that a failover or a restore has lost can then go unnoticed."
)

type needs = map[Use]Privilege

// All lists the tables in the order of their migrations. Do not change it at run time.
//
// A statement that locks rows needs Update, also if it only deletes them.
var All = []Table{
	{Name: "inbox", Version: 1, Needs: needs{Claim: all}, Readers: Consumer, Key: "consumer, message_key, tenant", Distributed: true},
	{
		Name: "inbox_parked", Version: 1, Needs: needs{Claim: Select | Delete, Consume: all},
		Readers: Consumer, Key: "consumer, fingerprint, message_key, tenant", Sequenced: true,
	},
	{Name: "inbox_consumers", Version: 1, Needs: needs{Claim: upsert, Publish: Select}, Readers: Consumer, Key: "consumer"},
	{Name: "inbox_horizons", Version: 1, Needs: needs{Claim: upsert, Operate: all}, Readers: Consumer, Key: "consumer, source"},
	{Name: "inbox_steps", Version: 1, Needs: needs{Claim: all}, Readers: Consumer, Key: "consumer, message_key, step, tenant", Distributed: true},
	{Name: "inbox_guard_target", Version: 1},
	{Name: "inbox_guard", Version: 1, Needs: needs{Claim: Select | Insert | Delete}, Readers: Consumer},
	{Name: "inbox_schema", Version: 1, Needs: needs{Claim | Publish: Select}, Readers: Consumer | Relay},
	{Name: "inbox_runs", Version: 2, Needs: needs{Receive: all}, Readers: Consumer, Key: "consumer, run_id"},
	{Name: "inbox_starts", Version: 2, Needs: needs{Consume: all}, Readers: Consumer, Key: "consumer, fingerprint, message_key, tenant", Distributed: true},
	{Name: "inbox_marks", Version: 4, Needs: needs{Purge: all}, Readers: Consumer, Sequenced: true},
	{Name: "inbox_purges", Version: 4, Needs: needs{Purge: upsert}, Readers: Consumer},
	{
		Name: "inbox_replays", Version: 7, Needs: needs{Receive: all, Purge: sweep},
		Readers: Consumer, Key: "consumer, message_key, tenant", Distributed: true, Impact: replayImpact,
	},
	{Name: "inbox_rereads", Version: 7, Needs: needs{Receive: all, Purge: Select | Delete}, Readers: Consumer, Key: "consumer, id, source", Impact: replayImpact},
	{Name: "inbox_outbox", Version: 8, Needs: needs{Publish: all}, Readers: Relay, Sequenced: true, Distributed: true},
	{
		Name: "inbox_outbox_leases", Version: 8, Needs: needs{Publish: upsert}, Readers: Relay, Key: "bucket, destination",
		Impact: "Relays can then fail, or publish messages twice.",
	},
	{
		Name: "inbox_pauses", Version: 9, Needs: needs{Consume: all, Publish: Select}, Readers: Consumer | Relay, Key: "consumer, destination, worker",
		Impact: "An operator's pause can then fail, or end unnoticed.",
	},
	{
		Name: "inbox_scheduled", Version: 9, Needs: needs{Publish: sweep, Schedule: all},
		Readers: Relay, Key: "destination, tenant, timer_id", Sequenced: true, Distributed: true,
	},
	{
		Name: "inbox_instances", Version: 10, Needs: needs{Claim: Select, Receive | Publish: all}, Readers: Consumer | Relay, Key: "consumer, destination, id",
		Impact: "The dashboard then lacks the states of processes, and a retry does not wait for their handlers.",
	},
	{
		Name: "inbox_actions", Version: 10, Needs: needs{Receive | Publish: sweep, Recover: Select, Operate: all}, Sequenced: true,
		Impact: "The record of operators' actions is then incomplete.",
	},
	{Name: "inbox_checkpoints", Version: 12, Needs: needs{Recover: all}, Readers: Consumer, Key: "name", Impact: lossImpact},
	{Name: "inbox_losses", Version: 12, Needs: needs{Recover: all}, Readers: Consumer, Key: "id", Impact: lossImpact},
	{
		Name: "inbox_notices", Version: 13, Needs: needs{Claim: Insert, Operate: all},
		Impact: "The external calls of expired, unfinished runs are then forgotten.",
	},
	{
		Name: "inbox_bindings", Version: 14, Needs: needs{Claim | Publish: upsert, Operate: all},
		Readers: Consumer | Relay, Key: "broker, consumer, destination, kind, name",
		Impact: "A renamed consumer, or a second owner of a group or queue, can then start unnoticed.",
	},
	{
		Name: "inbox_called_keys", Version: 14, Needs: needs{Claim: upsert, Purge | Operate: all}, Readers: Consumer, Key: "consumer, key_hash",
		Impact: "An expired key can then repeat its external calls, and book their old results again.",
	},
	{
		Name: "inbox_repairs", Version: 14, Needs: needs{Receive: Select, Operate: all}, Key: "consumer",
		Impact: "An unfinished repair is then forgotten.",
	},
	{
		Name: "inbox_repair_keys", Version: 14, Needs: needs{Claim: sweep, Operate: all}, Readers: Consumer, Key: "consumer, message_key, tenant",
		Impact: "A repair can then seem complete although its keys have not run again.",
	},
	{
		Name: "inbox_schedules", Version: 15, Needs: needs{Cron: upsert, Operate: all}, Key: "name",
		Impact: "A schedule can then miss slots.",
	},
}

// Named returns the table with a name, or the zero Table.
func Named(name string) Table {
	for _, t := range All {
		if t.Name == name {
			return t
		}
	}
	return Table{}
}

// Names returns the names of the tables that match, in the order of All. A nil match selects all.
func Names(match func(Table) bool) (names []string) {
	for _, t := range All {
		if match == nil || match(t) {
			names = append(names, t.Name)
		}
	}
	return names
}
