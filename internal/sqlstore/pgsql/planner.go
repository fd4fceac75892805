package pgsql

import (
	"slices"
	"strings"
)

// PostgreSQL keeps the plan of a prepared statement until the table is analyzed. A plan made for an empty table scans
// the whole table, and inbox_parked can grow from nothing to millions of rows before the next ANALYZE. With stale
// statistics even a new plan may choose the wrong index. So every statement that runs for each message follows these
// rules:
//
//   - It runs with the settings below turned off, as all statements between LimitClaim and EndClaim do. Where that
//     would take a round trip or affect the caller's transaction, it has the macro {replan} of package sqlstore
//     instead, which makes PostgreSQL plan each call anew.
//   - It looks up a list of keys with a macro such as {join-inbox}, and never with a plain join.
//   - If it reads a range, it has an ORDER BY that only the intended index provides.
//
// For example, a process prepares the claim's look-up of parked rows while inbox_parked is empty, and PostgreSQL chooses a
// sequential scan, which costs nothing then. An outage parks 200,000 rows. Each claim would now read them all until the next
// ANALYZE. With enable_seqscan off, the plan uses the index from the start, and reads a few pages at any size.
//
// TestStaleStatistics checks the rules.

// The lists of settings to turn off. jit is among them, because a disabled scan or sort that cannot be avoided gets a
// huge cost, which would trigger JIT compilation.
var (
	// planner makes a statement that runs for each message use an index.
	planner = []string{"enable_seqscan", "enable_sort", "jit"}
	// lookup makes a join look up each row of a list in an index.
	lookup = []string{"enable_seqscan", "enable_hashjoin", "enable_mergejoin"}
	// inOrder also makes a query read an index in its order, so that it can stop early.
	inOrder = slices.Concat(lookup, []string{"enable_bitmapscan", "enable_sort", "jit"})
)

// The SQL that turns off the settings of one of those lists until the transaction ends. The variables whose names end
// in Text hold statements. The others hold expressions for a select list.
var (
	ByIndex     = turnOff(planner)
	byIndexText = turnOffText(planner) + ";"
	ByLookup    = turnOff(lookup)
	InOrder     = turnOff(inOrder)
	InOrderText = turnOffText(inOrder)
)

func turnOff(settings []string) string { return each(`set_config('NAME', 'off', true)`, settings) }

func turnOffText(settings []string) string {
	return strings.ReplaceAll(each(`set local NAME = off`, settings), ",\n  ", "; ")
}

var (
	// UseSessionByIndex is sent after a handler, before the store's own statements. It switches to the session's role
	// as UseSession does. It also saves the handler's planner settings, and applies ByIndex.
	UseSessionByIndex = Evaluate(useSessionByIndex)
	useSessionByIndex = useSession + `, ` + each(saveHandlerSetting, planner) + `, ` + ByIndex
	// UseHandlerPlanner is evaluated after the store's own statements. It restores the handler's role and planner
	// settings, for the handler's deferred triggers.
	UseHandlerPlanner = UseHandler + `, ` + each(`set_config('NAME', current_setting('ackafter.handler_NAME'), true)`, planner)

	// SuspendHandler is UseSessionByIndex for a handler whose writes are not all sent yet.
	SuspendHandler = Evaluate(each(saveHandlerSetting, []string{"statement_timeout"}) + `, ` + useSessionByIndex)
	// ResumeHandler undoes SuspendHandler for those writes, including the change of statement_timeout.
	ResumeHandler = Evaluate(UseHandlerPlanner + `, set_config('statement_timeout', current_setting('ackafter.handler_statement_timeout'), true)`)

	// useSessionPlanner restores the planner settings that SaveSession has saved.
	useSessionPlanner = each(`set_config('NAME', current_setting('ackafter.session_NAME'), true)`, planner)
)
