package pgsql

// This file has the statements that inboxpgx sends around the writes that it has held back; see driver.WriteQueue.

const epochNow = `date_part('epoch', clock_timestamp())`

// millisLeft is the time until the deadline that LimitQueued has set. It is at least 1, because a timeout of 0 means none.
const millisLeft = `greatest(ceil((current_setting('ackafter.deadline')::float8 - ` + epochNow + `) * 1000), 1)::integer`

// limitStatements returns the expression that sets statement_timeout to millis, unless a shorter one is set.
func limitStatements(millis string) string {
	return `case when current_setting('statement_timeout')::interval not between interval '1 ms' and ` + millis + ` * interval '1 ms'
    then set_config('statement_timeout', ` + millis + `::text, true) end`
}

var (
	// LimitQueued precedes the writes that go with COMMIT, because the client cannot cancel those. It gives them $1 milliseconds,
	// and keeps a statement_timeout that is shorter.
	LimitQueued = Evaluate(`set_config('ackafter.deadline', (` + epochNow + ` + $1::integer / 1000::float8)::text, true),
  ` + limitStatements(`$1::integer`))

	// ShortenQueued precedes each of those writes but the first, because statement_timeout starts again for each statement.
	ShortenQueued = Evaluate(limitStatements(millisLeft))

	// EndQueued follows those writes. It divides by zero if their time has passed, because a trigger can catch the timeout. It also
	// does the work of BeforeCommit.
	EndQueued = Evaluate(`1 / (` + epochNow + ` < current_setting('ackafter.deadline')::float8)::integer, ` + BeforeCommit)

	// BeginAsSession switches to the role and the search_path that SaveSession has saved. Unlike ReadIdentity and
	// SetIdentity, it needs no response before the next statement.
	BeginAsSession = Evaluate(each(saveHandlerSetting, identity) + `, ` +
		each(`case when current_setting('NAME') <> current_setting('ackafter.session_NAME') then set_config('NAME', current_setting('ackafter.session_NAME'), true) end`, identity))
	// EndAsSession switches back to the handler's role and search_path.
	EndAsSession = Evaluate(UseHandler)
)
