package inboxsql

import (
	"context"
	sqldriver "database/sql/driver"
	"errors"
)

// stmt wraps a prepared statement of a handler or the store.
type stmt struct {
	link   *link
	raw    sqldriver.Stmt
	query  string
	closed bool
}

var (
	_ sqldriver.StmtExecContext   = (*stmt)(nil)
	_ sqldriver.StmtQueryContext  = (*stmt)(nil)
	_ sqldriver.NamedValueChecker = (*stmt)(nil)
)

func (s *stmt) closeLocked() error {
	if s.closed {
		return nil
	}
	s.closed = true
	return s.raw.Close()
}

// Close closes the statement.
func (s *stmt) Close() error {
	if err := s.link.session.lock(context.Background()); err != nil {
		return err
	}
	defer s.link.session.unlock()
	s.link.untrack(s)
	s.link.bufferOpenRows(context.Background()) // Closing needs the connection.
	return s.closeLocked()
}

// NumInput returns the number of arguments.
func (s *stmt) NumInput() int { return s.raw.NumInput() }

// CheckNamedValue lets the driver convert the argument types that it supports.
func (s *stmt) CheckNamedValue(v *sqldriver.NamedValue) error {
	if c, ok := s.raw.(sqldriver.NamedValueChecker); ok {
		return c.CheckNamedValue(v)
	}
	return s.link.CheckNamedValue(v)
}

// ExecContext runs the statement.
func (s *stmt) ExecContext(ctx context.Context, args []sqldriver.NamedValue) (result sqldriver.Result, err error) {
	err = s.link.do(ctx, s.query, func(ctx context.Context, done func()) (err error) {
		if s.closed {
			return errRunOver
		}
		if result, err = stmtExec(ctx, s.raw, args); err == nil {
			done()
		}
		return err
	})
	return result, err
}

// QueryContext runs the statement as a query.
func (s *stmt) QueryContext(ctx context.Context, args []sqldriver.NamedValue) (result sqldriver.Rows, err error) {
	err = s.link.do(ctx, s.query, func(ctx context.Context, done func()) error {
		if s.closed {
			return errRunOver
		}
		r, err := stmtQuery(ctx, s.raw, args)
		if err == nil {
			result = s.link.newRows(ctx, r, s.query, done)
		}
		return err
	})
	return result, err
}

// Exec implements sqldriver.Stmt. database/sql calls ExecContext instead.
func (s *stmt) Exec(args []sqldriver.Value) (sqldriver.Result, error) {
	return s.ExecContext(context.Background(), named(args))
}

// Query implements sqldriver.Stmt. database/sql calls QueryContext instead.
func (s *stmt) Query(args []sqldriver.Value) (sqldriver.Rows, error) {
	return s.QueryContext(context.Background(), named(args))
}

// stmtExec runs a driver's statement, even if the driver does not support contexts.
func stmtExec(ctx context.Context, st sqldriver.Stmt, args []sqldriver.NamedValue) (sqldriver.Result, error) {
	if x, ok := st.(sqldriver.StmtExecContext); ok {
		return x.ExecContext(ctx, args)
	}
	vs, err := unnamed(args)
	if err != nil {
		return nil, err
	}
	return st.Exec(vs) //nolint:staticcheck // The driver has no method with a context.
}

func stmtQuery(ctx context.Context, st sqldriver.Stmt, args []sqldriver.NamedValue) (sqldriver.Rows, error) {
	if x, ok := st.(sqldriver.StmtQueryContext); ok {
		return x.QueryContext(ctx, args)
	}
	vs, err := unnamed(args)
	if err != nil {
		return nil, err
	}
	return st.Query(vs) //nolint:staticcheck // The driver has no method with a context.
}

func named(args []sqldriver.Value) []sqldriver.NamedValue {
	vs := make([]sqldriver.NamedValue, len(args))
	for i, v := range args {
		vs[i] = sqldriver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return vs
}

func unnamed(args []sqldriver.NamedValue) ([]sqldriver.Value, error) {
	vs := make([]sqldriver.Value, len(args))
	for i, v := range args {
		if v.Name != "" {
			return nil, errors.New("inboxsql: the driver does not support named arguments")
		}
		vs[i] = v.Value
	}
	return vs, nil
}
