package inboxsql

import (
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// rejectMySQL returns an error if the pool uses a driver for MySQL or MariaDB.
func rejectMySQL(db *sql.DB) error {
	for element := range strings.SplitSeq(sqlstate.PackageOf(db.Driver()), "/") {
		switch element {
		case "mysql", "go-mysql", "mymysql", "mariadb":
			return fmt.Errorf("inboxsql: driver %T: MySQL and MariaDB are not supported, use PostgreSQL or SQLite: %w",
				db.Driver(), errors.ErrUnsupported)
		}
	}
	return nil
}
