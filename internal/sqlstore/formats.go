package sqlstore

import (
	"fmt"
	"strings"
)

// ExplainUndecodable names the settings of PostgreSQL that can keep a driver from decoding a result. It returns other errors
// unchanged. Neither database/sql nor pgx's driver for it has a type for these errors.
func ExplainUndecodable(err error) error {
	if err == nil {
		return nil
	}
	for _, text := range []string{"can't scan into dest", "convert field", "Scan error on column"} {
		if strings.Contains(err.Error(), text) {
			return fmt.Errorf("%w (check that the role's DateStyle is ISO, and its bytea_output is hex)", err)
		}
	}
	return err
}
