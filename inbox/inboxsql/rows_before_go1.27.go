//go:build !go1.27

package inboxsql

import sqldriver "database/sql/driver"

// asDriverRows returns r with the optional interfaces of the driver's rows.
func (r *rows) asDriverRows() sqldriver.Rows { return r }
