package mysql

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// keysPerStatement limits a UNION, whose parsing gets slow.
const keysPerStatement = 250

// changeRows runs a sqlstore.Change in steps: it finds the rows, locks them, and changes them by their primary key.
// A write with a range would wait for the next row in the index, which may be the claim of a running handler.
func changeRows(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	c := st.Change
	query := `select ` + c.Key() + ` ` + c.Rows()
	if skipsLocked(c) { // A join could begin with another table, and then sort and lock all rows.
		query = `select straight_join ` + c.Key() + ` ` + c.Rows() + ` {try-lock}`
	}
	keys, err := readKeys(ctx, run, c, statement(query, st.Args...))
	if err != nil {
		return err
	}
	if !c.InChunks {
		return changeKeys(ctx, run, st, keys)
	}
	for chunk := range slices.Chunk(keys, keysPerStatement) {
		if err := changeKeys(ctx, run, st, chunk); err != nil {
			return err
		}
	}
	return nil
}

func skipsLocked(c *sqlstore.Change) bool { return strings.HasPrefix(c.Lock, "try-") }

// changeKeys is changeRows for the rows with these primary keys.
func changeKeys(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement, keys [][]any) (err error) {
	c := st.Change
	listed := `$` + strconv.Itoa(len(st.Args)+1)
	write := `update ` + listed + ` set ` + c.Set
	if c.Set == "" {
		write = `delete ` + c.As + ` from ` + listed
	}
	on := func(template string, keys [][]any) sqlstore.Statement {
		return statement(template, append(slices.Clip(st.Args), byKeys(c, keys))...)
	}
	var writes []sqlstore.Statement
	var locked [][]any
	for chunk := range slices.Chunk(keys, keysPerStatement) {
		if !skipsLocked(c) {
			if chunk, err = readKeys(ctx, run, c, on(`select straight_join `+c.Key()+` from `+listed+` where `+c.Where+` {lock}`, chunk)); err != nil {
				return err
			}
		}
		writes = append(writes, on(write, chunk))
		locked = append(locked, chunk...)
	}
	if st.Affected != nil {
		*st.Affected = len(locked)
	}
	if st.Read == nil {
		return run(ctx, writes...)
	}
	read := on(`select `+c.Returning+` from `+listed+` {lock}`, locked)
	read.Read = st.Read
	if c.Set == "" {
		return run(ctx, slices.Insert(writes, 0, read)...)
	}
	return run(ctx, append(writes, read)...)
}

// readKeys returns the rows of a query for c.Key, as arguments.
func readKeys(ctx context.Context, run sqlstore.Runner, c *sqlstore.Change, query sqlstore.Statement) ([][]any, error) {
	return sqlstore.Query(ctx, run, query, func(key *[]any) []any {
		for name := range strings.SplitSeq(c.Key(), ", ") {
			if name == "id" {
				*key = append(*key, new(int64))
			} else {
				*key = append(*key, new(string))
			}
		}
		return *key
	})
}

// byKeys returns a join for a FROM clause, which reads exactly the rows of c's table with these keys, in their order. For a
// condition with OR, the server may read and lock all rows of the keys' common tenant and consumer.
func byKeys(c *sqlstore.Change, keys [][]any) fragment {
	var values, equal []string
	for i, name := range strings.Split(c.Key(), ", ") {
		values = append(values, fmt.Sprintf("$%d as k%[1]d", i+1))
		equal = append(equal, fmt.Sprintf("%s.%s = k%d", c.As, name, i+1))
	}
	if len(keys) == 0 {
		keys = [][]any{make([]any, len(values))} // NULL matches no row.
	}
	return `(` + repeat(`select `+strings.Join(values, ", "), ` union all `, keys) +
		fragment(`) as k straight_join `+c.Table+` as `+c.As+` force index (primary) on `+strings.Join(equal, " and "))
}
