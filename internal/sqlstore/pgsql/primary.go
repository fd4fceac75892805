package pgsql

import "strings"

// Pgpool-II sends queries to a standby, even in a transaction, until it has seen that transaction write. It sends a
// text of several statements to the primary alone, and judges it by the first. After ROLLBACK TO it forgets the
// write, so the stores send another statement about a savepoint before a handler goes on.
//
// The following texts keep the stores and their handlers on the primary, and do nothing on PostgreSQL itself.

// AsWrite returns the statement that precedes BEGIN in a text that also has the claim. It takes no snapshot, so BEGIN can
// still set the isolation level. SET LOCAL would serve too, but PgDog rejects a text that mixes that with other statements.
//
// With citus.propagate_set_commands, Citus sends a text with SET TRANSACTION or SET LOCAL to the workers as a whole. It
// does not pass on a plain SET.
func AsWrite(hasCitus bool) string {
	if hasCitus {
		return "set ackafter.writes = on"
	}
	return "set transaction not deferrable"
}

// OnlyPrimary follows a statement about a savepoint, if a text of several statements has begun the transaction.
// Otherwise Pgpool-II also sends it to the standby, which has no transaction, and closes the connection.
const OnlyPrimary = "; select where false"

// ReadPrimary marks a query of the stores for the primary, and returns other SQL as it is. With stale rows, a pipeline would
// repeat its steps. Queries in transactions get the mark too, because pgx prepares them before BEGIN.
func ReadPrimary(sql string) string {
	start := strings.TrimLeft(sql, "( \n")
	isQuery := strings.HasPrefix(start, "select") || strings.HasPrefix(start, "with")
	if !isQuery {
		return sql
	}
	return "/*NO LOAD BALANCE*/ " + sql
}
