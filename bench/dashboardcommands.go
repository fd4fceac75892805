package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// buildCommand builds ackafter in its own module, so that it has the dependencies that users get.
func buildCommand(ctx context.Context, program string, messages io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var root strings.Builder
	err := runScript(ctx, "go", &root, messages, "list", "-m", "-f", "{{.Dir}}", "github.com/ackafter/ackafter")
	if err != nil {
		return err
	}
	return runScript(ctx, "go", nil, messages, "-C", strings.TrimSpace(root.String()), "build", "-o", program, "./cmd/ackafter")
}

// timedCommands are the commands that need only the database. The title and the flags make the command line, in which
// commandLookups replaces the words in capitals. TARGET and ID are those of restoreTargets.
var timedCommands = []struct {
	title, flags, want string
	exit               int
	once               bool
}{
	{title: "show KEY", want: "worker:1"},
	{title: "show BEGINNING", want: "|shipped", exit: 3},
	{title: "show --prefix BEGINNING", want: "|paid"},
	{title: "show unknown", want: "no record", exit: 3},
	{title: "show KEY --consumer unknown", want: "no such consumer", exit: 3},
	{title: "forget TARGET --dry-run", want: "1 result"},
	{title: "forget TARGET", flags: "--yes --note x", want: "1 result"},
	{title: "forget TARGET --consumer", flags: "shipping --yes --note x", want: "1 result"},
	{title: "forget --keys --prefix", flags: "target --yes --note x", want: "1 key"},
	{title: "forget --undo TARGET", flags: "--consumer shipping TENANT --yes --note x", want: "undone: 1 key"},
	{title: "dead list", want: "0|refunded"},
	{title: "dead list --group", want: "attempts exhausted"},
	{title: "dead list --key TARGET", want: targetID},
	{title: "dead show ID", want: "target|paid"},
	{title: "dead retry ID", want: "retried 1 message"},
	{title: "dead correct ID", flags: "- --note x", want: "retried 1 message"},
	{title: "dead discard ID", flags: "--note x", want: "discarded 1 message"},
	{title: "dead export --limit 1000", want: "0|refunded"},
	{title: "pipeline list", want: "call-of-stopped-request"},
	{title: "pipeline show", flags: "stopped-request", want: "call-of-stopped-request"},
	{title: "pipeline resolve", flags: "target-call charge --not-happened", want: "has not happened"},
	{title: "outbox list", want: "invoices"},
	{title: "outbox show ID", want: "refused"},
	{title: "outbox retry ID", want: "retried 1 message"},
	{title: "outbox discard ID", want: "discarded 1 message"},
	{title: "outbox pause", flags: "parcels", want: "parcels"},
	{title: "outbox resume", flags: "parcels", want: "parcels"},
	{title: "pause", flags: "billing", want: "billing"},
	{title: "resume", flags: "billing", want: "billing"},
	{title: "actions", want: "resume"},
	{title: "stats", want: "checkout"},
	{title: "check", flags: "--json", want: "findings"},
	{title: "migrate status", want: "version"},
	{title: "migrate up", want: "version"},
	{title: "replay plan", flags: "- --plain-bodies --consumer shipping", want: "shipping"},
	{title: "purge --dry-run", want: "EXPIRED"},
	{title: "purge", flags: "--grace 0s", want: "deleted", once: true},
	{title: "horizon reset", flags: "--consumer billing --source kafka:old/0", want: "cleared", once: true},
	{title: "consumer rename --dry-run", flags: "checkout till --stopped", want: "would be", once: true},
}

func commandLookups(program, url string, o *dashboardOptions, order int) (all []lookup) {
	id, tenant := strconv.Itoa(order), ""
	if o.tenants > 0 {
		tenant = "--tenant " + o.tenantOf(0)
	}
	words := strings.NewReplacer("KEY", id+"|paid", "BEGINNING", id, "TARGET", "target|paid", "ID", targetID, "TENANT", tenant)
	for _, c := range timedCommands {
		args := append(strings.Fields(words.Replace(c.title+" "+c.flags)), "--timeout", stepTimeout.String())
		all = append(all, lookup{title: "ackafter " + c.title, once: c.once, run: func(ctx context.Context) error {
			process := exec.CommandContext(ctx, program, args...)
			process.Env = append(os.Environ(), "ACKAFTER_DATABASE_URL="+url)
			process.Stdin = strings.NewReader(`{"orderId":"target","type":"paid"}`)
			output, err := process.CombinedOutput()
			if process.ProcessState == nil {
				return err
			}
			return checkAnswer(string(output), process.ProcessState.ExitCode(), c.exit, []string{c.want})
		}})
	}
	return all
}
