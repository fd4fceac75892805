package inboxsql

import (
	"net/url"
	"path/filepath"
	"strings"
)

// SQLiteDSN returns the data source name of a database file for the driver modernc.org/sqlite:
//
//	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN("orders.db"))
//
// path may be relative or absolute, and may contain any character. A missing file is created.
// The name includes these settings:
//
//   - synchronous=FULL, so that a commit is on disk when it returns
//   - fullfsync, because fsync on macOS leaves the commit in the drive's cache; other systems ignore it
//   - foreign keys, for the guard row
//   - write-ahead logging, so that readers do not wait for the writer
//   - a busy_timeout of 5 s
//   - _txlock=immediate, so that a transaction cannot fail halfway for lack of the write lock
//   - SQLite's own format for times
func SQLiteDSN(path string) string {
	const settings = "_pragma=busy_timeout(5000)&_pragma=foreign_keys(1)&_pragma=journal_mode(WAL)" +
		"&_pragma=synchronous(FULL)&_pragma=fullfsync(1)&_txlock=immediate&_time_format=sqlite"
	slashed := filepath.ToSlash(path)
	if filepath.VolumeName(path) != "" {
		slashed = "/" + slashed // file:///C:/...
	}
	escaped := (&url.URL{Path: slashed}).EscapedPath()
	if strings.HasPrefix(escaped, "/") {
		escaped = "//" + escaped
	}
	return "file:" + escaped + "?" + settings
}
