package inboxpgx

import (
	"context"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"
)

// This file sends the savepoint that precedes a handler together with the handler's first statement, which saves a
// round trip. The savepoint must exist before that statement can fail. But pgx prepares an unknown statement before it
// sends the round trip, and preparing can fail. So the store combines the two only for an Exec or a Query that has
// succeeded on the connection before, with arguments of the same types.
//
// The statement can still fail before the savepoint exists: pgx may have evicted it from its cache and its table may be
// gone, or an argument's value may be impossible to encode. The transaction is then unusable. The consumer runs its
// messages again one by one, so the failure affects only the message that caused it.
//
// The type handlerTx is declared in handlertx.go.

const (
	// maxKnown limits the remembered statements of a connection. pgx keeps 512 by default.
	maxKnown = 256
	// maxKnownText is the length of the longest statement that is remembered.
	maxKnownText = 8 << 10
	// knownKey is the key of knownStatements in the connection's CustomData.
	knownKey = "ackafter inboxpgx statements"
)

// knownStatements maps the statements that have succeeded on a connection to their arguments' types.
type knownStatements map[string][]reflect.Type

// has reports whether sql has succeeded with arguments of the same types as args.
func (k knownStatements) has(sql string, args []any) bool {
	types, ok := k[sql]
	return ok && slices.EqualFunc(types, args, func(t reflect.Type, a any) bool { return t == reflect.TypeOf(a) })
}

// rememberStatement records a statement that has succeeded. It does nothing for a message that is alone in its
// transaction, which has no savepoint to send. If the map is full, it starts a new one. The caller holds r.mu.
func (r *handlerTx) rememberStatement(sql string, args []any) {
	if len(sql) > maxKnownText || r.savepoint.optional {
		return
	}
	data := r.conn.PgConn().CustomData()
	known, _ := data[knownKey].(knownStatements)
	if known.has(sql, args) {
		return
	}
	_, ok := known[sql]
	noRoom := !ok && len(known) >= maxKnown
	if known == nil || noRoom {
		known = knownStatements{}
		data[knownKey] = known
	}
	types := make([]reflect.Type, len(args))
	for i, a := range args {
		types[i] = reflect.TypeOf(a)
	}
	known[sql] = types
}

// piggyback sends what must precede a handler's statement: the queued writes, or the run's savepoint. If it can, it sends the
// statement in the same round trip, and returns the results, which the caller must read and close. The caller holds r.mu.
func (r *handlerTx) piggyback(ctx context.Context, sql string, args []any) (pgx.BatchResults, error) {
	if r.canCarrySavepoint(sql, args) {
		return r.savepoint.sendWith(ctx, sql, args)
	}
	if r.HasQueued() && ctx.Err() == nil {
		next, err := r.bind(ctx, sql, args)
		if err != nil {
			return nil, err
		} else if next != nil {
			return r.sendQueued(ctx, &next.statement)
		}
	}
	return nil, r.before(ctx, sql)
}

// canCarrySavepoint reports whether the run still needs its savepoint, and the savepoint can be sent with this statement.
func (r *handlerTx) canCarrySavepoint(sql string, args []any) bool {
	if !r.savepoint.due() || r.savepoint.err != nil || r.conn.PgConn().IsBusy() || r.batch.store.describes || len(args) > 0 && isOption(args[0]) {
		return false
	}
	known, _ := r.conn.PgConn().CustomData()[knownKey].(knownStatements)
	return known.has(sql, args)
}

// texts returns the statements of a batch.
func texts(b *pgx.Batch) []string {
	out := make([]string, len(b.QueuedQueries))
	for i, q := range b.QueuedQueries {
		out[i] = q.SQL
	}
	return out
}
