package mysql

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// visitScopes replaces the recursive query of sqlstore.Visit, whose fields explain $1 to $10. It lists the scopes, which
// the server does by skipping through the index, and then searches each.
func visitScopes(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	columns := `tenant, consumer`
	consumer := `consumer`
	if st.Visit.OneConsumer {
		columns = `tenant`
		consumer = `$2`
	}
	index := `primary`
	if st.Visit.Table == "inbox_parked" {
		index = `inbox_parked_message`
	}
	from := ` from @` + st.Visit.Table + ` force index (` + index + `)`
	listScopes := statement(`select tenant, `+consumer+from+`
where tenant >= $1 and ($3 = '' or tenant = $3) group by `+columns+` order by `+columns+` limit $5`, st.Args...)
	number := 0
	// The search of a scope gets the arguments of st, and then its tenant, consumer and number as $11 to $13.
	argsOfScopes, err := sqlstore.Query(ctx, run, listScopes, func(args *[]any) []any {
		number++
		scope := []any{new(string), new(string)}
		*args = slices.Concat(st.Args, scope, []any{number})
		return scope
	})
	if err != nil {
		return err
	}
	keys := from + ` where tenant = $11 and consumer = $12 and message_key `
	st.SQL = `select $11, $12, $13, (select min(message_key)` + keys + `>= $6 and message_key < $7),
  exists (select 1` + keys + `>= $8 and message_key < $9) from dual where $11 > $1 or $12 >= $2`
	return queryEach(ctx, run, st, argsOfScopes)
}
