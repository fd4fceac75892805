package pgsql

// PostgreSQL keeps the plan of a prepared statement until the table is analyzed. A plan for an empty table reads all
// of it, and the parked table can grow from nothing to millions of rows in that time. With stale statistics even a new
// plan may choose the wrong index. So every statement that runs for each message follows these rules:
//
//   - It runs with the settings below turned off, as all statements between LimitClaim and EndClaim do. Where that would
//     take a round trip or affect the caller's transaction, it has the macro {replan} of package sqlstore.
//   - It looks up a list of keys with a macro such as {join-inbox}, and never with a plain join.
//   - If it reads a range, it has an ORDER BY that only the intended index provides.
//
// TestStaleStatistics checks them.

// planner includes jit, because a scan or a sort that cannot be avoided gets a cost at which the server would compile it.
var planner = []string{"enable_seqscan", "enable_sort", "jit"}

var (
	// ByIndex is a list of expressions that turn those settings off until the transaction ends.
	ByIndex = each(`set_config('NAME', 'off', true)`, planner)

	// UseSessionByIndex is UseSession with ByIndex. UseHandlerPlanner is the UseHandler that follows it.
	UseSessionByIndex = Evaluate(useSession + `, ` + each(saveHandlerSetting, planner) + `, ` + ByIndex)
	// UseHandlerPlanner also restores the handler's planner settings.
	UseHandlerPlanner = UseHandler + `, ` + each(`set_config('NAME', current_setting('ackafter.handler_NAME'), true)`, planner)
)

const (
	// byIndexText is ByIndex as statements.
	byIndexText = `set local enable_seqscan = off; set local enable_sort = off; set local jit = off;`

	useSessionPlanner = `set_config('enable_seqscan', current_setting('ackafter.session_enable_seqscan'), true),
  set_config('enable_sort', current_setting('ackafter.session_enable_sort'), true),
  set_config('jit', current_setting('ackafter.session_jit'), true)`
)
