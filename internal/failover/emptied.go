package failover

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// A test suite empties the tables while the service runs. A rewind would put one test's rows into the next. No failover
// looks like that: the server is the same, and every row is gone. The callers of this file's methods hold Watch.lock.

// wasEmptied reports whether that has happened since the process's last checkpoint.
//
// A backup without this process's checkpoint has only rows from before its first one. Newer rows prove nothing, because
// this process and others go on writing.
func (w *Watch) wasEmptied(ctx context.Context, state driver.CheckpointState, hasPartitions bool) (bool, error) {
	_, hasRow := state.Rows[w.name]
	if w.saved == 0 || hasRow || !isSameServer(state.Server, w.primary) {
		return false, nil
	}
	older, err := w.cfg.Store.OlderRows(ctx, time.Duration(w.now()-w.firstSaved)*time.Microsecond)
	// A registration is weak evidence of a backup. It is enough for a report, but not for a rewind.
	isBackup := older.Checkpoints || older.Keys || (older.Consumers && !hasPartitions)
	return err == nil && !isBackup, err
}

// isSameServer allows for PostgreSQL's name, whose last word is missing while inbox_schema is empty.
func isSameServer(a, b string) bool {
	lacksLastWord := func(short, full string) bool { return strings.HasSuffix(short, " ") && strings.HasPrefix(full, short) }
	return a == b || lacksLastWord(a, b) || lacksLastWord(b, a)
}

// startOver forgets what the process knows about the former rows. It changes the offsets to those that have to be saved.
func (w *Watch) startOver(ctx context.Context, offsets []checkpoint.Offset) {
	w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the tables were emptied on the same server: the consumer continues, and reads nothing again")
	w.commits.clear()
	w.reports.set(nil, nil)
	clear(w.origins)
	for i := range offsets {
		o := &offsets[i]
		o.Stored = checkpoint.None
		o.Suspend(checkpoint.None)
		w.origins[o.Name] = origin{offset: o.Acked, replaced: checkpoint.None}
	}
}
