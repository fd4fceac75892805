package sqlstore

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// This file builds single statements for many consumers or destinations, so that a process with many of them sends no
// more statements than one with few.
//
// In the SQL, braces hold a macro; see macros.md. {replan} only guides the planner.

// maxRepeats limits how often a statement repeats a part of its text. That bounds its arguments, and the number of
// texts that are cached and prepared.
const maxRepeats = 128

// namesWhere returns the names that meet a condition. The function test gets an SQL expression for a name, and
// returns the condition, in which args are $2 and so on.
//
// The query normally joins a list of the names. Citus (Sharded) cannot run a subquery on all shards for each row of a
// list, and MySQL (ConstantRanges) uses an index range only if the name is a constant. There the query has a column for
// each name instead.
func (m *measuredSearch) namesWhere(ctx context.Context, names []string, test func(name string) string, args ...any) (all []string, err error) {
	if !m.store.Sharded() && !m.store.db.Dialect().ConstantRanges {
		query := `select d.name from {list $1 name text} as d where (` + test(`d.name`) + `) {replan}`
		return Query(ctx, m.read, statement(query, append([]any{TextList(names)}, args...)...), func(name *string) []any { return []any{name} })
	}
	for chunk := range slices.Chunk(names, maxRepeats) {
		c := &condition{args: append([]any{chunk[0]}, args...)}
		found := make([]bool, len(chunk))
		columns := make([]string, len(chunk))
		dest := make([]any, len(chunk))
		for i, name := range chunk {
			placeholder := `$1`
			if i > 0 {
				placeholder = c.arg(name)
			}
			columns[i] = `exists (select 1 where ` + test(placeholder) + `)`
			dest[i] = &found[i]
		}
		if err := m.read(ctx, statement(`select `+strings.Join(columns, ",\n"), c.args...).Scan(dest...)); err != nil {
			return nil, err
		}
		m.poll.RoundTrips += len(chunk) - 1 // The server parses and plans each column like a query of its own.
		for i, name := range chunk {
			if found[i] {
				all = append(all, name)
			}
		}
	}
	return all, nil
}

// upsertRows returns the statements that insert rows. Their text is insert, the rows, and onConflict. Each row holds the
// given values, followed by the current time twice.
func upsertRows(insert string, rows [][]any, onConflict string) (all []Statement) {
	for chunk := range slices.Chunk(rows, maxRepeats) {
		var args []any
		values := make([]string, len(chunk))
		for i, row := range chunk {
			placeholders := make([]string, len(row))
			for j, value := range row {
				args = append(args, value)
				placeholders[j] = `$` + strconv.Itoa(len(args))
			}
			values[i] = `(` + strings.Join(placeholders, ", ") + `, {now}, {now})`
		}
		all = append(all, statement(insert+` values `+strings.Join(values, ", ")+"\n"+onConflict, args...))
	}
	return all
}
