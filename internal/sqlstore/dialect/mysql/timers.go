package mysql

import (
	"context"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file sets and cancels the timers of jobs in the caller's transaction, which is usually at REPEATABLE READ. A plain query
// then misses the timers that are newer than the snapshot. A locking one sees them, but locks an index gap if it finds nothing,
// and two transactions that have locked the same gap deadlock when both insert into it. Only an INSERT sees every timer without
// such a lock.
//
// A plain query in the unique index of the timers also misses the transaction's own row, if the snapshot has an older row with
// that id. So the statements that look for an own row use the index of message ids.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see internal/sqlstore/macros.md.

// replaceOrRelease ends the INSERT of a timer. If another timer has the id and is due, that timer only loses its id. Otherwise it
// is replaced. The later assignments see the result of the first.
var replaceOrRelease = func() string {
	assignments := []string{`timer_id = if(due_at <= {now}, null, timer_id)`}
	for name := range strings.FieldsSeq(`lane message_id headers body consumer message_key job_key cause_tenant created_at due_at`) {
		assignments = append(assignments, name+` = if(timer_id is null, `+name+`, values(`+name+`))`)
	}
	return ` on duplicate key update ` + strings.Join(assignments, ", ")
}()

// setTimer updates an existing timer by its primary key, and runs the upsert only if the snapshot has none. An upsert that
// finds an existing timer would lock the index gaps around it, and so block other timers.
func setTimer(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	if err := changeRows(ctx, run, st); err != nil || *st.Affected > 0 {
		return err
	}
	insert, _, _ := strings.Cut(st.SQL, "\non conflict")
	var changed int
	const inserted = 1 // An upsert that updates a row counts it twice.
	if err := run(ctx, statement(insert+replaceOrRelease, st.Args...).Count(&changed)); err != nil || changed == inserted {
		*st.Affected = changed
		return err
	}
	// If the upsert has only released the id, the timer is not stored, and the caller tries again.
	return run(ctx, statement(`select count(*) from @inbox_scheduled {indexed-by inbox_scheduled_message}
where tenant = $1 and destination = $2 and timer_id = $13 and message_id = $4`, st.Args...).Scan(st.Affected))
}

// probeTimer inserts a placeholder with the tenant $1, the destination $2 and the timer id $3, unless a timer has that id. It
// then locks that timer. No real row has an empty message id.
const probeTimer = `insert into @inbox_scheduled (tenant, destination, timer_id, lane, message_id, created_at, due_at) values ($1, $2, $3, 0, '', 0, 0)
on conflict (tenant, destination, timer_id) do nothing`

// deletePlaceholder deletes the row that probeTimer has inserted, if any.
var deletePlaceholder = sqlstore.Change{
	Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_message}`,
	Where: `tenant = $1 and destination = $2 and timer_id = $3 and message_id = ''`,
}

// cancelTimer deletes a timer by its primary key. If the snapshot has none, it looks for a newer one with probeTimer. A row with
// the id exists after that, so the DELETE locks no gap.
func cancelTimer(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	if err := changeRows(ctx, run, st); err != nil || *st.Affected > 0 {
		return err
	}
	var inserted int
	if err := run(ctx, statement(probeTimer, st.Args...), deletePlaceholder.With(st.Args...).Count(&inserted)); err != nil || inserted > 0 {
		return err
	}
	return run(ctx, st)
}
