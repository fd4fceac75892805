package sqlite

import (
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
)

// judgeSync finds the settings under which synchronous=FULL does not make a commit survive a power cut on
// the operating system goos. settings.validate accepts them.
func (f *facts) judgeSync(goos string) (found pgadvice.Findings) {
	const full = 2
	if f.file == "" {
		return nil
	}
	// In this mode the commit is the removal of the journal, and only EXTRA syncs the directory afterwards.
	// The modes truncate and persist keep the file, and FULL syncs it.
	found.Add(f.journal == "delete" && f.synchronous == full, driver.SeverityWarning, "synchronous", "synchronous", f.synchronous,
		"With journal_mode DELETE, FULL does not sync the removal of the journal: a power cut can undo a commit that was acked.",
		"Set journal_mode to WAL, as inboxsql.SQLiteDSN does, or synchronous to EXTRA (3).")
	found.Add((goos == "darwin" || goos == "ios") && f.fullFsync == 0, driver.SeverityWarning, "fullfsync", "fullfsync", f.fullFsync,
		"On this system fsync leaves data in the drive's cache: a power cut can undo a commit that was acked.",
		"Turn it on for every connection, as inboxsql.SQLiteDSN does.")
	return found
}
