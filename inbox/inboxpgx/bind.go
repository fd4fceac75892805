package inboxpgx

import (
	"bytes"
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// This file checks and copies the arguments of a statement that is sent later, or together with queued writes. pgx would encode
// them only then, when the handler may have changed them, and would close the connection after an error.

// descriptionsKey is the key of the descriptions in a connection's CustomData.
const descriptionsKey = "ackafter inboxpgx descriptions"

// descriptions holds the statements that have been sent on a connection since its last error, by their text. So pgx has prepared
// them, unless its cache has overflowed. It prepares a statement again after an error.
type descriptions map[string]*description

// description is what the server and the scanner say about a statement. It is empty for the store's own statements.
type description struct {
	server  *pgconn.StatementDescription
	isWrite bool // it is an INSERT, UPDATE, DELETE or MERGE, and changes no setting
}

func descriptionsOf(conn *pgx.Conn) descriptions {
	data := conn.PgConn().CustomData()
	all, ok := data[descriptionsKey].(descriptions)
	if !ok {
		all = descriptions{}
		data[descriptionsKey] = all
	}
	return all
}

func forgetDescriptions(conn *pgx.Conn) { delete(conn.PgConn().CustomData(), descriptionsKey) }

func (all descriptions) add(sql string, d *description) {
	if all[sql] == nil && len(all) >= maxKnown {
		clear(all)
	}
	all[sql] = d
}

// boundStatement is a statement whose arguments are checked and copied.
type boundStatement struct {
	statement
	mayWait bool // it is a plain write, and has been sent on the connection before
}

// bind returns nil if the statement must take pgx's own path, which also reports any mistake in the arguments. For a statement that
// is new on the connection, it sends the queued writes, asks the server for the types of the parameters, and returns the error of
// those round trips. The caller holds r.mu.
func (r *handlerTx) bind(ctx context.Context, sql string, args []any) (*boundStatement, error) {
	conn := r.conn
	sql, args, ok := withPlainArgs(ctx, conn, sql, args)
	if !ok {
		return nil, nil
	}
	d := descriptionsOf(conn)[sql]
	isKnown := d != nil
	if !isKnown {
		// A text without a parameter may be the name of a prepared statement.
		if len(sql) > maxKnownText || !strings.Contains(sql, "$1") || pgsql.NeedsSavepoint(sql) {
			return nil, nil
		}
		// The description must not overtake them: a write's trigger may create the table, and an error would abort the transaction.
		if _, err := r.sendQueued(ctx, nil); err != nil {
			return nil, err
		}
		described, err := conn.PgConn().Prepare(ctx, "", sql, nil)
		if err != nil {
			return nil, err
		}
		d = &description{server: described, isWrite: sqltext.IsPlainWrite(sql) && !sqltext.Scan(sql).ChangesSettings}
		descriptionsOf(conn).add(sql, d)
	}
	copies, ok := d.copyArgs(conn.TypeMap(), args)
	if !ok {
		return nil, nil
	}
	return &boundStatement{statement{sql: sql, args: copies}, isKnown && d.isWrite}, nil
}

// withPlainArgs replaces named arguments by numbered ones. ok is false for a statement with an option of pgx, or without arguments.
func withPlainArgs(ctx context.Context, conn *pgx.Conn, sql string, args []any) (_ string, _ []any, ok bool) {
	if len(args) == 1 {
		if named, isNamed := args[0].(pgx.QueryRewriter); isNamed { // handlerTx.rewrite has applied any other rewriter.
			var err error
			if sql, args, err = named.RewriteQuery(ctx, conn, sql, nil); err != nil {
				return "", nil, false
			}
		}
	}
	return sql, args, len(args) > 0 && !isOption(args[0])
}

// isOption reports whether pgx takes a statement's first argument for an option instead of a value.
func isOption(arg any) bool {
	switch arg.(type) {
	case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID, pgx.QueryRewriter:
		return true
	}
	return false
}

// copyArgs returns values that pgx encodes exactly as it encodes args now, and that share no memory with args.
func (d *description) copyArgs(types *pgtype.Map, args []any) (copies []any, ok bool) {
	var encoded pgx.ExtendedQueryBuilder
	if d.server == nil || encoded.Build(types, d.server, args) != nil {
		return nil, false
	}
	copies = make([]any, len(args))
	for i, arg := range args {
		switch arg.(type) {
		case nil, bool, string, int, int16, int32, int64, float32, float64, time.Time:
			copies[i] = arg
		default:
			if copies[i], ok = decodeArg(types, d.server.ParamOIDs[i], encoded.ParamFormats[i], encoded.ParamValues[i]); !ok {
				return nil, false
			}
		}
	}
	return copies, true
}

// decodeArg returns a value that pgx encodes as the given bytes. ok is false if it finds none, as for an array with two dimensions.
func decodeArg(types *pgtype.Map, oid uint32, format int16, encoded []byte) (value any, ok bool) {
	t, isRegistered := types.TypeForOID(oid)
	switch {
	case encoded == nil:
		return nil, true
	case format == pgx.TextFormatCode:
		return string(encoded), true
	case !isRegistered:
		return nil, false
	}
	value, err := t.Codec.DecodeValue(types, oid, format, encoded)
	if _, isText := value.(string); err != nil || isText { // pgx sends every string in the text format.
		return nil, false
	}
	again, err := types.Encode(oid, format, value, make([]byte, 0, len(encoded)))
	return value, err == nil && again != nil && bytes.Equal(again, encoded)
}
