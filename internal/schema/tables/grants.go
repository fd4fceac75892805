package tables

import (
	"fmt"
	"strings"
)

// Use is a set of things that a process does with the tables. It determines the privileges that its database role
// needs.
type Use uint32

// The uses.
const (
	// Claim is what consumers and the idempotency middleware share: keys, their steps and their horizons.
	Claim Use = 1 << iota
	// Consume is what every call of a consumer adds to Claim: parked messages and pauses.
	Consume
	// Receive is what a consumer's Run adds to Consume: heartbeats, and the log of duplicates.
	Receive
	// Purge deletes expired keys. It needs Claim too.
	Purge
	// Recover detects commits that a failover or a restore has lost.
	Recover
	// Publish is the outbox's relay. Its privileges also allow adding messages.
	Publish
	// Schedule adds and cancels scheduled messages.
	Schedule
	// Cron adds the jobs of schedules. It needs Publish too.
	Cron
	// Operate is what the actions of operators need beyond Service and Outbox.
	Operate
	// Inspect reads every table.
	Inspect
)

// The combinations of uses that a role typically has.
const (
	Service  = Claim | Consume | Receive | Purge | Recover
	Outbox   = Publish | Schedule
	Operator = Service | Outbox | Cron | Operate | Inspect
)

// OfConsumer returns the uses of a consumer's Run. purges and recovers say whether Purge and Recover are enabled.
func OfConsumer(purges, recovers bool) Use {
	uses := Service
	if !purges {
		uses &^= Purge
	}
	if !recovers {
		uses &^= Recover
	}
	return uses
}

// Privilege is a set of privileges on a table.
type Privilege uint8

// The privileges.
const (
	Select Privilege = 1 << iota
	Insert
	Update
	Delete

	all    = Select | Insert | Update | Delete
	upsert = Select | Insert | Update
	sweep  = Select | Update | Delete
)

// Privileges lists each privilege.
var Privileges = []Privilege{Select, Insert, Update, Delete}

// String returns the list for a GRANT statement.
func (p Privilege) String() string {
	var names []string
	for i, name := range []string{"select", "insert", "update", "delete"} {
		if p&Privileges[i] != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// For returns the privileges that the uses need on the table.
func (t Table) For(uses Use) (p Privilege) {
	for use, needed := range t.Needs {
		if uses&use != 0 {
			p |= needed
		}
	}
	if uses&Inspect != 0 && t.Needs != nil {
		p |= Select
	}
	return p
}

// Grant is a role's privileges on one table.
type Grant struct {
	// Schema is the table's schema, or on MySQL its database. It may be empty.
	Schema, Table string
	Privileges    Privilege
}

// Grants returns what the uses need on the tables of a schema, in the order of All.
func Grants(uses Use, schema string) (grants []Grant) {
	for _, t := range All {
		if p := t.For(uses); p != 0 {
			grants = append(grants, Grant{schema, t.Name, p})
		}
	}
	return grants
}

// QuotePostgres quotes a name for PostgreSQL.
func QuotePostgres(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// PostgresUsage returns the statement that lets a role use a schema.
func PostgresUsage(role, schema string) string {
	return fmt.Sprintf("grant usage on schema %s to %s;", QuotePostgres(schema), QuotePostgres(role))
}

// PostgresStatements returns a GRANT statement for each table.
func PostgresStatements(role string, grants []Grant) []string {
	return statements(QuotePostgres(role), grants, QuotePostgres)
}

// Procedure is the stored procedure with which the store claims and commits on MySQL.
const Procedure = "ackafter_commit_and_claim"

// HasProcedure is an SQL condition that is true if Procedure exists and the user has some privilege on it.
const HasProcedure = `exists (select 1 from information_schema.routines where routine_schema = database() and routine_name = '` + Procedure + `')`

// MySQLExecute returns the statement that lets an account call Procedure. database may be empty.
func MySQLExecute(account, database string) string {
	return fmt.Sprintf("grant execute on procedure %s to %s;", qualified(database, Procedure, quoteMySQL), mySQLGrantee(account))
}

// MySQLStatements returns a GRANT statement for each table. account is a user or a role, with or without @host.
func MySQLStatements(account string, grants []Grant) []string {
	return statements(mySQLGrantee(account), grants, quoteMySQL)
}

func quoteMySQL(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

func mySQLGrantee(account string) string {
	user, host, _ := strings.CutLast(account, "@")
	if host == "" {
		return quoteMySQL(user)
	}
	return quoteMySQL(user) + "@" + quoteMySQL(host)
}

func qualified(schema, name string, quote func(string) string) string {
	if schema == "" {
		return name
	}
	return quote(schema) + "." + name
}

func statements(grantee string, grants []Grant, quote func(string) string) (list []string) {
	for _, g := range grants {
		list = append(list, fmt.Sprintf("grant %s on %s to %s;", g.Privileges, qualified(g.Schema, g.Table, quote), grantee))
	}
	return list
}
