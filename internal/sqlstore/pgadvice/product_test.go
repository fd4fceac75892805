package pgadvice_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
)

// scripted is a Session that answers each query with a text.
type scripted func(sql string) (string, error)

func (s scripted) Scan(_ context.Context, sql string, _ []any, dest ...any) (err error) {
	*dest[0].(*string), err = s(sql)
	return err
}

func (scripted) Within(_ context.Context, do func() error) error { return do() }

func TestUnsupportedProducts(t *testing.T) {
	t.Parallel()
	for version, name := range map[string]string{
		"CockroachDB CCL v24.3.1 (x86_64-pc-linux-gnu)":         "CockroachDB",
		"PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64-pc-linux-gnu": "YugabyteDB",
		"PostgreSQL 15.2 on x86_64-pc-linux-gnu":                "",
	} {
		for _, failure := range []error{nil, stateError("42883")} {
			found, err := pgadvice.Advise(t.Context(), scripted(func(sql string) (string, error) {
				if sql == "select version()" {
					return version, nil
				}
				return fmt.Sprintf(`{"version": 150002, "product": %q}`, version), failure
			}), pgadvice.Store{}, driver.AdviceRequest{}, pgadvice.Pooler{})
			named := len(found) == 1 && found[0].Code == "server_version" && found[0].Severity == driver.SeverityError && found[0].Value == name
			if name != "" && (!named || err != nil) || name == "" && (named || !errors.Is(err, failure)) {
				t.Errorf("%s, failing with %v: %+v, %v", version, failure, found, err)
			}
		}
	}
}
