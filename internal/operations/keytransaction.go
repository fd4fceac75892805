package operations

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// Repaired counts the rows that Admin.Undo has deleted or Admin.RenameConsumer has moved, or that a dry run found. Undo
// deletes handled keys, so that their messages can run again. It does not revert the handler's writes. Despite its
// name, Repaired has nothing to do with a [Repair], the plan that reruns keys after a wrong handler.
type Repaired struct {
	Keys   int
	Parked int // parked messages and dead letters; for Undo, only discarded ones
	Steps  int // steps of pipelines
	Outbox int // unpublished outbox messages, including scheduled ones

	// Shared is how many of Keys both the old and the new name of a RenameConsumer had. Their work may have been done
	// twice.
	Shared int

	// OpenCalls is how many of Undo's Steps are calls to other systems whose outcome is unknown. Each leaves a Notice,
	// a row that tells the operator to check that call. A replay of the message makes the call again.
	OpenCalls int
}

// detail returns the counts as text, for the operation's entry in the audit log (PastAction.Detail).
func (r *Repaired) detail() string {
	return fmt.Sprintf("keys: %d, parked: %d, steps: %d, outbox: %d", r.Keys, r.Parked, r.Steps, r.Outbox) + openCallsDetail(r.OpenCalls)
}

// outboxTables are the tables that hold unpublished messages, in the order in which a message passes through them.
var outboxTables = []string{"inbox_scheduled", "inbox_outbox"}

// keyTransaction is the database transaction of one Undo or RenameConsumer, the two operations that edit stored keys
// directly. It keeps the first error, so that callers need not check each statement: after an error its methods do
// nothing, and its queries find nothing.
type keyTransaction struct {
	Repaired // the counts so far
	sql      *sqlstore.Dialect
	send     sqlstore.Runner // runs statements in the transaction
	dryRun   bool
	args     map[string]string // the values of :name in the statements
	err      error
}

// editKeys calls do in one durable transaction, commits unless do or a statement fails, and returns the counts that do
// has set. args has the values of the :name arguments. A dry run sends only the queries.
func (a *Admin) editKeys(ctx context.Context, dryRun bool, args map[string]string, do func(*keyTransaction) error) (Repaired, error) {
	if err := a.detectCitus(ctx); err != nil {
		return Repaired{}, err
	}
	t := &keyTransaction{sql: a.dialect.SQL(), dryRun: dryRun, args: args}
	committing := false
	err := a.dialect.Transact(ctx, a.db, dryRun, func(tx dialect.Querier) error {
		t.send = dialect.Runner(a.dialect.SQL(), tx)
		err := do(t)
		err = cmp.Or(t.err, err) // A failed statement returns no rows, which may have caused do's error.
		committing = err == nil && !dryRun
		return err
	})
	switch {
	case err == nil:
		return t.Repaired, nil
	case committing:
		return Repaired{}, fmt.Errorf("commit, which may have happened; a dry run shows whether it has: %w", err)
	}
	return Repaired{}, err
}

// namedArgument matches :name in an SQL template. It is applied before the template's macros in braces are expanded;
// see internal/sqlstore/macros.md.
var namedArgument = regexp.MustCompile(`:[a-z]+`)

// bind turns a template with :name arguments into a statement with numbered ones. Arguments have names because the
// statements share their conditions, and PostgreSQL rejects an unused argument.
func (t *keyTransaction) bind(template string) sqlstore.Statement {
	var args []any
	var used []string
	template = namedArgument.ReplaceAllStringFunc(template, func(name string) string {
		if !slices.Contains(used, name) {
			used = append(used, name)
			args = append(args, t.args[name[1:]])
		}
		return "cast($" + strconv.Itoa(slices.Index(used, name)+1) + " as text)"
	})
	return statement(template, args...)
}

// write runs statements, except in a dry run.
func (t *keyTransaction) write(ctx context.Context, templates ...string) {
	for _, template := range templates {
		if t.err == nil && !t.dryRun {
			t.err = t.send(ctx, t.bind(template))
		}
	}
}

// change runs an update or a delete whose Where and Set may have :name arguments, except in a dry run.
func (t *keyTransaction) change(ctx context.Context, c sqlstore.Change) {
	if t.err == nil && !t.dryRun {
		both := t.bind(c.Where + ";" + c.Set) // They share their arguments.
		c.Where, c.Set, _ = strings.CutLast(both.SQL, ";")
		t.err = t.send(ctx, c.With(both.Args...))
	}
}

// delete deletes the rows of a table that a WHERE clause selects. The clause refers to the table as alias.
func (t *keyTransaction) delete(ctx context.Context, table, alias, where string) {
	t.change(ctx, sqlstore.Change{Table: table, As: alias, Where: strings.TrimPrefix(where, " where ")})
}

// read scans the only row of a query.
func (t *keyTransaction) read(ctx context.Context, template string, dest any) {
	if t.err == nil {
		t.err = t.send(ctx, t.bind(template).Scan(dest))
	}
}

// count counts the selected rows. rows is the SQL after FROM: a table and a WHERE clause.
func (t *keyTransaction) count(ctx context.Context, rows string) (n int) {
	t.read(ctx, `select count(*) from `+rows, &n)
	return n
}

// any reports whether a row is selected. rows is the SQL after FROM: a table and a WHERE clause.
func (t *keyTransaction) any(ctx context.Context, rows string) bool {
	return t.count(ctx, `(select 1 as one from `+rows+` limit 1) as found`) > 0
}
