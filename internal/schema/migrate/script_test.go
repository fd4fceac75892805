package migrate

import (
	"slices"
	"strings"
	"testing"
)

func TestStatements(t *testing.T) {
	t.Parallel()
	for _, want := range [][]string{
		nil,
		{"a;", " b"},
		{"-- it's; here\na;", "/* ;\n' */ b;"},
		{`a 'x;''--' "y;";`, "b;"},
		{"do $x$ a; $$ '; $x$;", "do $$ b; $$;"},
		{"do $$ not; closed"},
	} {
		if got := statements(strings.Join(want, "")); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
