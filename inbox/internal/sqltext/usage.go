package sqltext

import (
	"slices"
	"strings"
)

// Usage is what an SQL text does to tables, as far as its words show that. It cannot see into triggers and views.
// In other doubtful cases it assumes a write.
type Usage struct {
	Changes bool // it inserts, updates or deletes
	Locks   bool // it is a locking read
	Reads   bool // its effect or result depends on existing rows

	SessionLock bool // it takes a named lock that does not end with the transaction
	OnCommit    bool // it creates a temporary table that a commit empties or drops

	opaque  bool     // it may do anything to any table, as a call of a function can
	targets []string // the names that follow FROM, INTO and the like
	names   []string // all its names
}

// MayWrite reports whether a rollback could undo something of the text.
func (u Usage) MayWrite() bool { return u.Changes || u.opaque }

// Hides reports whether an open transaction that has sent u would hide rows from other, or make it wait.
func (u Usage) Hides(other Usage) bool {
	bothOnlyInsert := !u.Reads && !other.Reads
	otherWaitsForLocks := other.MayWrite() || other.Locks
	holdsRows := u.MayWrite() || (u.Locks && otherWaitsForLocks)
	if bothOnlyInsert || !holdsRows {
		return false
	}
	sharesTable := slices.ContainsFunc(u.targets, func(table string) bool { return slices.Contains(other.names, table) })
	return sharesTable || u.opaque || other.opaque
}

// harmless lists the words that may precede a parenthesis in a query that only reads.
var harmless = strings.Fields(`select from join lateral on using where and or not in exists any all some as by having when then else case
	union intersect except distinct values over filter between like limit offset materialized row array cast index
	count sum min max avg coalesce ifnull nullif greatest least lower upper length trim concat substring abs round
	now date date_trunc extract unnest array_agg string_agg group_concat json_agg jsonb_agg row_number last_insert_id version`)

// UsageOf reads a text in the syntax of MySQL, or else in that of PostgreSQL and SQLite.
func UsageOf(sql string, isMySQL bool) Usage {
	next := (&lexer{text: sql}).next
	if isMySQL {
		next = (&mysqlLexer{lexer: lexer{text: sql}}).next
	}
	var u Usage
	var statement []token
	for {
		t := next()
		if t.kind != endOfText && !t.isSymbol(';') {
			statement = append(statement, t)
			continue
		}
		u.addStatement(statement)
		if t.kind == endOfText {
			return u
		}
		statement = statement[:0]
	}
}

func (u *Usage) addStatement(tokens []token) {
	if len(tokens) == 0 || tokens[0].is("savepoint", "release", "rollback", "set", "show") {
		return
	}
	changes := tokens[0].is("replace", "copy", "truncate")
	var callsFunction, atTarget bool
	var previous token
	for _, t := range tokens {
		isLockMode := t.is("update", "share") && previous.is("for", "key", "in")
		u.Locks = u.Locks || isLockMode
		u.SessionLock = u.SessionLock || t.is("get_lock", "pg_advisory_lock", "pg_try_advisory_lock", "pg_advisory_lock_shared", "pg_try_advisory_lock_shared")
		u.OnCommit = u.OnCommit || (previous.is("commit") && t.is("delete", "drop"))
		u.Reads = u.Reads || t.is("select", "update", "conflict", "ignore")
		changes = changes || (t.is("insert", "update", "delete", "merge") && !isLockMode)
		callsFunction = callsFunction || (t.isSymbol('(') && previous.name() != "" && !previous.is(harmless...))

		if name := t.name(); name != "" {
			u.names = append(u.names, name)
		}
		continuesTarget := t.isSymbol('.') || t.isSymbol(',') || previous.isSymbol('.') || previous.isSymbol(',')
		startsTarget := previous.is("from", "join", "into", "update", "table", "only", "ignore", "truncate", "copy") && !t.is("set")
		atTarget = startsTarget || (atTarget && continuesTarget)
		switch {
		case atTarget && t.name() != "":
			u.targets = append(u.targets, t.name())
		case atTarget && t.isSymbol('.') && len(u.targets) > 0: // The last name was a schema.
			u.targets = u.targets[:len(u.targets)-1]
		}
		previous = t
	}
	isQuery := tokens[0].is("select", "with", "values", "table") || tokens[0].isSymbol('(')
	onlyReads := isQuery && !callsFunction
	u.Changes = u.Changes || changes
	u.opaque = u.opaque || (!changes && !onlyReads)
	u.Reads = u.Reads || !tokens[0].is("insert")
}

// name returns a word or a quoted name in lower case, and "" for any other token.
func (t token) name() string {
	unquoted := strings.Trim(t.text, "`\"")
	if t.kind != word && unquoted == t.text {
		return ""
	}
	return strings.ToLower(unquoted)
}
