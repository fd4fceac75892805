package sqltext

// Access is how a PostgreSQL transaction first touches data. The stores use it to notice a handler that begins with
// LOCK TABLE, see pgsql.ErrLateTableLock.
type Access int

// The kinds of access.
const (
	NoAccess  Access = iota // only settings and savepoints
	TableLock               // LOCK, which takes no snapshot
	Query                   // any other statement
)

// FirstAccess returns the first access among the statements of sql.
func FirstAccess(sql string) Access {
	l := lexer{text: sql}
	for atStart := true; ; {
		t := l.next()
		switch {
		case t.kind == endOfText:
			return NoAccess
		case t.isSymbol(';'):
			atStart = true
		case !atStart, t.is("set", "reset", "show", "savepoint", "release", "rollback", "notify"):
			atStart = false
		case t.is("lock"):
			return TableLock
		default:
			return Query
		}
	}
}

// IsPlainWrite reports whether sql begins with INSERT, UPDATE, DELETE or MERGE.
func IsPlainWrite(sql string) bool {
	l := lexer{text: sql}
	return l.next().is("insert", "update", "delete", "merge")
}
