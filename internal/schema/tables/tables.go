// Package tables is the one list of ackafter's tables. The checks of every database read it, and tests compare it with
// the migrations, and with the manual's list of tables, its grants and its steps for moving the database.
package tables

// Table describes a table that a migration creates.
type Table struct {
	Name string
	// Version is the migration that creates the table.
	Version int
	// Privileges are those that the service's role needs on PostgreSQL, separated by a comma and a space.
	Privileges string
	// Readers are the components whose work depends on seeing all of the table's rows.
	Readers Reader
	// Key has the columns that must be unique for an upsert or a claim, in alphabetical order. It may be empty.
	Key string
	// Sequenced means that the column id has a sequence.
	Sequenced bool
	// Distributed means that Citus shards the table by tenant.
	Distributed bool
	// Feature names what the table is for, if a consumer runs without the table and its privileges.
	Feature string
	// Impact says what follows if the table loses its rows or its key. It is empty if messages are then lost or run twice.
	Impact string
}

// Reader is a set of components.
type Reader int

// The components.
const (
	Consumer Reader = 1 << iota
	Relay
)

const (
	readWrite = "select, insert, update, delete"
	noDelete  = "select, insert, update"

	replayImpact = "ackafter show then counts too few replays. Messages are handled as usual."
	lossImpact   = "Commits that a failover or a restore has lost can then go unnoticed."
	lossFeature  = "recovery from a failover"
)

// All lists the tables in the order of their migrations. Do not change it at run time.
var All = []Table{
	{Name: "inbox", Version: 1, Privileges: readWrite, Readers: Consumer, Key: "consumer, message_key, tenant", Distributed: true},
	{Name: "inbox_parked", Version: 1, Privileges: readWrite, Readers: Consumer, Key: "consumer, fingerprint, message_key, tenant", Sequenced: true},
	{Name: "inbox_consumers", Version: 1, Privileges: noDelete, Readers: Consumer, Key: "consumer"},
	{Name: "inbox_horizons", Version: 1, Privileges: noDelete, Readers: Consumer, Key: "consumer, source"},
	{Name: "inbox_steps", Version: 1, Privileges: readWrite, Readers: Consumer, Key: "consumer, message_key, step, tenant", Distributed: true},
	{Name: "inbox_guard_target", Version: 1},
	{Name: "inbox_guard", Version: 1, Privileges: "select, insert, delete", Readers: Consumer},
	{Name: "inbox_schema", Version: 1, Privileges: "select", Readers: Consumer | Relay},
	{Name: "inbox_runs", Version: 2, Privileges: readWrite, Readers: Consumer, Key: "consumer, run_id"},
	{Name: "inbox_starts", Version: 2, Privileges: readWrite, Readers: Consumer, Key: "consumer, fingerprint, message_key, tenant", Distributed: true},
	{Name: "inbox_marks", Version: 4, Privileges: readWrite, Readers: Consumer, Sequenced: true},
	{Name: "inbox_purges", Version: 4, Privileges: noDelete, Readers: Consumer},
	{Name: "inbox_replays", Version: 7, Privileges: readWrite, Readers: Consumer, Key: "consumer, message_key, tenant", Distributed: true, Impact: replayImpact},
	{Name: "inbox_rereads", Version: 7, Privileges: readWrite, Readers: Consumer, Key: "consumer, id, source", Impact: replayImpact},
	{Name: "inbox_outbox", Version: 8, Privileges: readWrite, Readers: Relay, Sequenced: true, Distributed: true, Feature: "the outbox"},
	{
		Name: "inbox_outbox_leases", Version: 8, Privileges: noDelete, Readers: Relay, Key: "bucket, destination",
		Feature: "the outbox", Impact: "Relays can then fail, or publish messages twice.",
	},
	{
		Name: "inbox_pauses", Version: 9, Privileges: readWrite, Readers: Consumer | Relay, Key: "consumer, destination, worker",
		Feature: "stored pauses", Impact: "An operator's pause can then fail, or end unnoticed.",
	},
	{Name: "inbox_scheduled", Version: 9, Privileges: readWrite, Readers: Relay, Sequenced: true, Distributed: true, Feature: "scheduled messages"},
	{
		Name: "inbox_instances", Version: 10, Privileges: readWrite, Readers: Consumer | Relay, Key: "consumer, destination, id",
		Feature: "the states of processes", Impact: "The dashboard then lacks the states of processes, and a retry does not wait for their handlers.",
	},
	{
		Name: "inbox_actions", Version: 10, Privileges: readWrite, Sequenced: true,
		Feature: "stored actions", Impact: "The record of operators' actions is then incomplete.",
	},
	{Name: "inbox_checkpoints", Version: 12, Privileges: readWrite, Readers: Consumer, Key: "name", Feature: lossFeature, Impact: lossImpact},
	{Name: "inbox_losses", Version: 12, Privileges: readWrite, Readers: Consumer, Key: "id", Feature: lossFeature, Impact: lossImpact},
	{
		Name: "inbox_notices", Version: 13, Privileges: readWrite,
		Feature: "notices of unfinished calls", Impact: "The external calls of expired, unfinished runs are then forgotten.",
	},
}

// Optional reports whether a consumer runs without the table and its privileges.
func (t Table) Optional() bool { return t.Feature != "" }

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
