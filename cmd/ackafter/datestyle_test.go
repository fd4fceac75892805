package main

import (
	"net/url"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The command gets times as text, so that it works behind a pooler.
func TestCommandsIgnoreDateStyle(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	pooled := onPooler(t)
	u, err := url.Parse(pooled.url)
	noError(t, err)
	direct, err := url.Parse(testenv.Server(t, "ACKAFTER_TEST_POSTGRES"))
	noError(t, err)
	direct.Path = u.Path
	term := &terminal{t: t, url: direct.String(), schema: "public", stdin: strings.NewReader("")}
	term.exec("alter database " + strings.TrimPrefix(u.Path, "/") + " set datestyle = 'SQL, DMY'")
	backlog(term)
	term.insertConsumer("billing", `json:"id"`)
	for _, term := range []*terminal{term, pooled} {
		for _, line := range commandLines("pause billing --for 1h", "stats", "resume billing", "outbox list", "dead list", "actions") {
			term.run(line...).expect(t, exitOK)
		}
		term.run("check", "--accept", "fsync", "--accept", "full_page_writes").expect(t, exitOK)
	}
}
