package cutproxy

import (
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestCommitFinder(t *testing.T) {
	t.Parallel()
	f := &commitFinder{prepared: map[string]bool{}}
	for _, step := range []struct {
		message pgproto3.FrontendMessage
		commits bool
	}{
		{&pgproto3.SSLRequest{}, false},
		{&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "commit"}}, false},
		{&pgproto3.Query{String: "select current_setting('synchronous_commit'), 'commit'"}, false},
		{&pgproto3.Query{String: "select 1;commit"}, true},
		{&pgproto3.Query{String: "COMMIT; begin"}, true},
		{&pgproto3.Parse{Name: "end", Query: "commit"}, false},
		{&pgproto3.Parse{Query: "select $1"}, false},
		{&pgproto3.Bind{Parameters: [][]byte{[]byte("commit")}}, false},
		{&pgproto3.Bind{PreparedStatement: "end"}, true},
	} {
		encoded, err := step.message.Encode(nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := range encoded { // A network may split a message anywhere.
			if got, want := f.find(encoded[i:i+1]), step.commits && i == len(encoded)-1; got != want {
				t.Errorf("%+v, byte %d: found %v, want %v", step.message, i, got, want)
			}
		}
	}
}
