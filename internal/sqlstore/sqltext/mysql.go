package sqltext

import (
	"fmt"
	"slices"
	"strings"
)

// ScanMySQL is Scan for MySQL and MariaDB. Most kinds of statement commit there, so EndsTransaction is set for
// all but a list of kinds.
func ScanMySQL(sql string) (e Effects) {
	l := mysqlLexer{lexer: lexer{text: sql}}
	for first := true; l.pos < len(l.text); {
		h, setsOurs := l.statement()
		if h[0].kind == endOfText {
			continue
		}
		if first {
			_, e.RollsBackToSavepoint = h.rollbackTarget()
			first = false
		}
		if (setsOurs || !h.keepsMySQLTransaction()) && !e.EndsTransaction {
			e.EndsTransaction = true
			e.Control = "this statement"
			if h[0].kind == word {
				e.Control = fmt.Sprintf("this %.20s statement", strings.ToUpper(h[0].text))
			}
		}
		e.ChangesSettings = e.ChangesSettings || h[0].is("set")
		e.OutlastsRollback = e.OutlastsRollback || h[0].is("set", "create", "call")
		e.Opaque = e.Opaque || h[0].is("call", "do") // MariaDB's DO turns errors into warnings.
	}
	e.OutlastsRollback = e.OutlastsRollback || l.usesSession
	// Where a string ends depends on sql_mode, and whether a comment is code depends on the server's version.
	_, rest, _ := strings.Cut(sql, ";")
	dependsOnEscapes := strings.TrimSpace(rest) != "" && (strings.Contains(sql, `\'`) || strings.Contains(sql, `\"`))
	e.Opaque = e.Opaque || l.conditional || dependsOnEscapes
	return e
}

func (h *head) keepsMySQLTransaction() bool {
	_, isRollbackTo := h.rollbackTarget()
	switch first := h[0]; {
	case isRollbackTo, first.is("savepoint", "release"):
		return !slices.ContainsFunc(h[:], func(t token) bool { return containsFold(t.text, Savepoint) })
	case first.is("create", "drop"):
		kind := skip(skip(h[1:], "or"), "replace")
		return kind[0].is("temporary") && kind[1].is("table", "tables")
	case first.is("set"):
		return !skip(h[1:], "session", "local", "global")[0].is("transaction", "password", "default", "role", "resource")
	case first.is("load"):
		return h[1].is("data", "xml")
	}
	return h[0].isSymbol('(') || h[0].is("select", "insert", "update", "delete", "replace", "with", "table", "values",
		"call", "do", "show", "explain", "describe", "desc", "signal", "get")
}

// mysqlLexer reads MySQL's quotes and comments, as in the default sql_mode.
type mysqlLexer struct {
	lexer
	conditional bool // the text has a comment that is code
	usesSession bool // it takes a named lock, or names a variable
}

// statement reads one statement and its semicolon. setsOurs reports a SET that names a variable of the store.
func (l *mysqlLexer) statement() (h head, setsOurs bool) {
	for n := 0; ; n++ {
		t := l.next()
		if t.kind == endOfText || t.isSymbol(';') {
			return h, setsOurs
		}
		if n < len(h) {
			h[n] = t
		}
		l.usesSession = l.usesSession || t.is("get_lock") || t.isSymbol('@')
		switch {
		case !h[0].is("set"):
		case h[1].is("statement") && t.is("for"): // MariaDB's prefix for any other statement
			h = head{}
			n = -1
		default:
			name := strings.ToLower(strings.Trim(t.text, "`\""))
			setsOurs = setsOurs || strings.HasPrefix(name, "ackafter_") ||
				slices.Contains([]string{"autocommit", "completion_type", "transaction_isolation", "tx_isolation"}, name)
		}
	}
}

func (l *mysqlLexer) next() token {
	l.skipSpace()
	if l.pos >= len(l.text) {
		return token{}
	}
	start := l.pos
	kind := symbol
	switch c := l.text[l.pos]; {
	case isLetter(c):
		for kind = word; l.pos < len(l.text) && (isLetter(l.text[l.pos]) || isDigit(l.text[l.pos]) || l.text[l.pos] == '$'); {
			l.pos++
		}
	case c == '\'', c == '"', c == '`':
		l.quote(c, c != '`')
		kind = literal
	default:
		l.pos++
	}
	return token{kind, l.text[start:l.pos]}
}

func (l *mysqlLexer) skipSpace() {
	for l.pos < len(l.text) {
		rest := l.text[l.pos:]
		switch {
		case rest[0] <= ' ':
			rest = rest[1:]
		case rest[0] == '#', strings.HasPrefix(rest, "--") && (len(rest) == 2 || rest[2] <= ' '):
			_, rest, _ = strings.Cut(rest, "\n")
		case strings.HasPrefix(rest, "/*!"), strings.HasPrefix(rest, "/*M!"):
			_, rest, _ = strings.Cut(rest, "!")
			rest = strings.TrimLeft(rest, "0123456789")
			l.conditional = true
		case l.conditional && strings.HasPrefix(rest, "*/"):
			rest = rest[2:]
		case strings.HasPrefix(rest, "/*"):
			_, rest, _ = strings.Cut(rest[2:], "*/")
		default:
			return
		}
		l.pos = len(l.text) - len(rest)
	}
}
