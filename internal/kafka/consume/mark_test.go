package consume

import (
	"math/rand/v2"
	"testing"

	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// The notes are in users' clusters, so they must keep their meaning.
func TestStoredMarks(t *testing.T) {
	t.Parallel()
	const note = "topic-id=9f86d081884c4d65aa2feaa0c55ad015"
	for _, c := range []struct {
		marked        string
		stored, least int64
	}{
		{"topic-id=9F86d081884c4d65aa2feaA0C55Ad015", 50_000, 50_000},
		{"topic-id=9f86d081884C4d65aa2feaA0C55Ad015", 49_995, 49_993},
		{"topic-id=9F86D081884C4D65aa2feaA0C55Ad015", 1000, 0},
	} {
		if got := markNote(note, "shop", 50_000, c.stored); got != c.marked {
			t.Errorf("the note for the checkpoint %d is %s, want %s", c.stored, got, c.marked)
		}
		if got := readMark(c.marked, note, "shop", 50_000); got != c.least {
			t.Errorf("%s gives %d, want %d", c.marked, got, c.least)
		}
		if readMark(c.marked, note, "shop", 60_000) != checkpoint.None {
			t.Errorf("%s is valid after a tool has moved the offset", c.marked)
		}
		if readMark(c.marked, note, "another", 50_000) != checkpoint.None {
			t.Errorf("%s is valid for another database", c.marked)
		}
	}
}

func TestMarkNeverOverstatesTheCheckpoint(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		id := wire.TopicID{0xa0}
		for i := range random.IntN(len(id)) {
			id[i+1] = byte(random.UintN(256))
		}
		note := TopicNote(id)
		stored := random.Int64N(1 << 40)
		offset := stored + random.Int64N(1<<random.IntN(20))
		marked := markNote(note, "shop", offset, stored)
		if least := readMark(marked, note, "shop", offset); least < 0 || least > stored {
			t.Fatalf("%s at %d gives %d for the checkpoint %d", marked, offset, least, stored)
		}
		if NotedID(marked) != id {
			t.Fatalf("%s has lost its id", marked)
		}
		if readMark(note, note, "shop", offset) != checkpoint.None {
			t.Fatalf("%s counts as marked", note)
		}
	}
}
