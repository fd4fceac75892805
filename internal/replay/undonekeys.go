package replay

import (
	"context"
	"fmt"
	"io"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
)

// ListUndone returns a consumer's undone keys that have not run again. Unless there are none, it also writes them to a new
// key file at path, or to stdout if that is "-". An empty path writes nothing.
//
// The undo has deleted each key's time of handling. Its own time serves stateOf as well, because it too precedes any new run.
func ListUndone(ctx context.Context, p *cli.Process, admin *operations.Admin, consumer, path string, stdout io.Writer) ([]operations.UndoneKey, error) {
	output, err := openKeyOutput(path, stdout)
	if err != nil {
		return nil, err
	}
	defer output.close()
	found, err := keyStates{p, admin, consumer}.undoneKeys(ctx)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	keys := make([]*listedKey, len(found))
	for i, k := range found {
		keys[i] = &listedKey{KeyLine: file.KeyLine{Consumer: consumer, Tenant: k.Tenant, MessageKey: k.MessageKey, HandledAt: k.UndoneAt.UTC(), Plan: k.Plan}}
	}
	return found, output.write(keys)
}

func (s keyStates) undoneKeys(ctx context.Context) ([]operations.UndoneKey, error) {
	return cli.Timed(ctx, s.Process, func(ctx context.Context) ([]operations.UndoneKey, error) { return s.admin.UndoneKeys(ctx, s.consumer) })
}

// noteUndone warns of the keys that an earlier repair has left undone, and returns their number. No plan can select those.
func (s keyStates) noteUndone(ctx context.Context, notes *display.Notes) int {
	found, err := s.undoneKeys(ctx)
	switch {
	case err != nil:
		notes.Add("The plan could not look for undone keys that have not run again: " + err.Error())
	case len(found) > 0:
		notes.Add(fmt.Sprintf("WARNING: the consumer has %s waiting for a replay. No plan lists an undone key. "+
			`Finish that repair with its key file, or write a new one with "ackafter replay undone".`, display.Plural(int64(len(found)), "undone key")))
	}
	return len(found)
}
