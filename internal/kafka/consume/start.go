package consume

import (
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// A group without an offset is either new, or has lost its offsets. Only the checkpoint shows which. A source that starts
// at the end of the log commits that offset at once, possibly before the database has answered. Such a commit is
// provisional: its metadata ends with startSuffix and the offset. The partition's next owner then still compares the
// offset with the checkpoint, and does not mistake it for an operator's choice.
//
// This is a stored format.
const startSuffix = " start="

// BeginWithoutOffset is Begin for a partition in which the group has no offset. offset is the start or the end of the log.
func (in *Inflight) BeginWithoutOffset(p *Partition, offset int64, start checkpoint.Start, note string) {
	in.begin(p, beginning{offset: offset, committed: -1, note: note, start: start})
}

func provisionalNote(note string, offset int64) string {
	return note + startSuffix + strconv.FormatInt(offset, 10)
}

// cutProvisional removes the suffix of provisionalNote. A commit is not provisional if a tool has moved its offset.
func cutProvisional(metadata string, committed int64) (note string, isProvisional bool) {
	note, _, _ = strings.Cut(metadata, startSuffix)
	return note, metadata == provisionalNote(note, committed)
}

// confirmStart ends the provisional commits.
func (g *progress) confirmStart() {
	g.start = checkpoint.AtGroupOffset
	if g.isProvisional {
		g.isProvisional = false
		g.part.inflight.kick()
	}
}

// hasOutdatedStart reports whether the group's offset is still marked as provisional, although it no longer is.
func (g *progress) hasOutdatedStart() bool { return g.committedProvisional && !g.isProvisional }
