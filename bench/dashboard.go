package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/display"
)

// dashboardOptions are the flags of the subcommand dashboard.
type dashboardOptions struct {
	keys, tenants, dead, reps int
	commands                  bool
}

func parseDashboard(args []string, messages io.Writer) (o dashboardOptions, err error) {
	flags := flag.NewFlagSet("bench dashboard", flag.ContinueOnError)
	flags.SetOutput(messages)
	flags.IntVar(&o.keys, "keys", 10_000_000, "keys in the inbox")
	flags.IntVar(&o.tenants, "tenants", 10_000, "tenants; each uses all three consumers")
	flags.IntVar(&o.dead, "dead", 100_000, "dead letters")
	flags.IntVar(&o.reps, "reps", 5, "repetitions")
	flags.BoolVar(&o.commands, "commands", true, "also build and measure the command ackafter")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if min(o.tenants, o.dead) < 1 || o.keys/keysPerOrder < o.tenants {
		return o, fmt.Errorf("-tenants and -dead must be positive, and -keys at least %d times -tenants", keysPerOrder)
	}
	return o, errors.Join(noArguments(flags), checkReps(o.reps))
}

func commandDashboard(ctx context.Context, args []string, out, messages io.Writer) error {
	o, err := parseDashboard(args, messages)
	if err != nil {
		return err
	}
	servers, stop, err := findServers(ctx, messages, scriptPostgres)
	if err != nil {
		return err
	}
	defer stop()
	return measureDashboard(ctx, servers, &o, out, messages)
}

// lookup is something that an operator waits for. run returns an error unless the answer is the right one.
type lookup struct {
	title string
	run   func(ctx context.Context) error
}

func measureDashboard(ctx context.Context, s addresses, o *dashboardOptions, out, messages io.Writer) error {
	d, err := makeDatabase(ctx, s.postgres, "bench_"+randomName())
	if err != nil {
		return err
	}
	defer d.drop(ctx)
	machine, err := conditionsOf(ctx, d)
	if err != nil {
		return err
	}
	server, stop, err := serveDashboard(d)
	if err != nil {
		return err
	}
	defer stop()
	order := min(4711, o.keys/keysPerOrder-1)
	lookups := append([]lookup{scanLookup(d, order)}, pageLookups(server, o, order)...)
	if o.commands {
		folder, err := os.MkdirTemp("", "ackafter-bench-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(folder) }()
		program := filepath.Join(folder, "ackafter")
		if err := buildCommand(ctx, program, messages); err != nil {
			return err
		}
		lookups = append(lookups, commandLookups(program, d.url, order)...)
	}
	if err := fillDashboard(ctx, d, o, messages); err != nil {
		return err
	}
	took, err := timeLookups(ctx, lookups, o.reps)
	if err != nil {
		return err
	}
	machine.LoadAfter = load()
	var b strings.Builder
	machine.write(&b)
	fmt.Fprintf(&b, "%d keys, %d tenants, %d dead letters, %d repetitions\n\n", o.keys, o.tenants, o.dead, o.reps)
	const row = "%-34s %12s %12s %12s %9s\n"
	fmt.Fprintf(&b, row, "case", "first", "median", "maximum", "vs scan")
	for i, l := range lookups {
		ratio := fmt.Sprintf("%.3fx", median(took[i])/median(took[0]))
		fmt.Fprintf(&b, row, l.title, milli(took[i][0]), milli(median(took[i])), milli(slices.Max(took[i])), ratio)
	}
	_, err = io.WriteString(out, b.String())
	return err
}

// timeLookups returns the milliseconds of each lookup in each repetition, which begins with another one each time.
func timeLookups(ctx context.Context, lookups []lookup, reps int) ([][]float64, error) {
	took := make([][]float64, len(lookups))
	for rep := range reps {
		for turn := range lookups {
			i := (rep + turn) % len(lookups)
			ctx, cancel := context.WithTimeout(ctx, stepTimeout)
			start := time.Now()
			err := lookups[i].run(ctx)
			took[i] = append(took[i], time.Since(start).Seconds()*1000)
			cancel()
			if err != nil {
				return nil, fmt.Errorf("%s: %w", lookups[i].title, err)
			}
		}
	}
	return took, nil
}

// scanLookup is the baseline: how one would look for a key without knowing its tenant.
func scanLookup(d *database, order int) lookup {
	return lookup{"count(*) where message_key = KEY", func(ctx context.Context) error {
		var n int
		err := d.admin.QueryRow(ctx, `select count(*) from inbox where message_key = $1`, fmt.Sprint(order, "|paid")).Scan(&n)
		if err == nil && n != 2 {
			err = fmt.Errorf("%d rows, want 2", n)
		}
		return err
	}}
}

// serveDashboard serves it on loopback. Its Timeout is long, so that a slow page is measured and does not fail.
func serveDashboard(d *database) (server *httptest.Server, stop func(), err error) {
	store, err := inboxpgx.New(d.admin)
	if err != nil {
		return nil, nil, err
	}
	db := stdlib.OpenDBFromPool(d.admin)
	var handler http.Handler
	admin, err := inboxadmin.New(store, db, nil)
	if err == nil {
		handler, err = inboxui.New(admin, &inboxui.Config{
			AllowActions: true, ShowBodies: true, User: func(*http.Request) string { return "bench" }, Timeout: stepTimeout,
		})
	}
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	server = httptest.NewServer(handler)
	return server, func() { server.Close(); _ = db.Close() }, nil
}

func pageLookups(server *httptest.Server, o *dashboardOptions, order int) []lookup {
	id, tenant := strconv.Itoa(order), fmt.Sprint("&tenant=tenant-", order%o.tenants)
	search, key := "view=search&q=", "view=key&key="+id+"%7Cpaid"
	group := "&state=dead&consumer=billing&reason=attempts+exhausted&failure=0000000000000001"
	inGroup := int64(o.dead+failureKinds-1) / failureKinds
	return []lookup{
		pageLookup(server, "overview, 1h", "period=1h", "</b> handled", "invoices"),
		pageLookup(server, "overview, 24h", "period=24h", "</b> handled", "invoices"),
		pageLookup(server, "search, hit", search+id, ">"+id+"|paid<", ">"+id+"|shipped<"),
		pageLookup(server, "search, miss", search+strconv.Itoa(o.keys), "No key begins with"),
		pageLookup(server, "search, one character", search+id[:1], ">"+id[:1]+"|paid<"),
		pageLookup(server, "search, one character as prefix", search+id[:1]+"&match=prefix", `class="key"`),
		pageLookup(server, "search, with consumer", search+id+"&consumer=shipping", ">"+id+"|shipped<"),
		pageLookup(server, "search, with tenant", search+id+tenant, ">"+id+"|shipped<"),
		pageLookup(server, "key", key, "Handled", "billing", "shipping"),
		pageLookup(server, "key, with tenant", key+tenant, "Handled", "billing", "shipping"),
		pageLookup(server, "failures", "view=failures", "attempts exhausted"),
		pageLookup(server, "messages of a group", "view=messages"+group, ">0|refunded<"),
		pageLookup(server, "message", "view=message&id=1", ">0|refunded<", "xxxxx"),
		pageLookup(server, "confirmation of a group", "view=confirm&action=retry"+group, "Retry "+display.Plural(inGroup, "message")+"?"),
		pageLookup(server, "failures, by error text", "view=failures&error=currency", "attempts exhausted"),
		pageLookup(server, "confirmation of all", "view=confirm&action=discard&all=1", "Discard "+display.Plural(int64(o.dead+1), "message")+"?"),
		pageLookup(server, "outbox", "view=outbox", "invoices", "out/1<"),
		pageLookup(server, "actions", "view=actions", "operator"),
		pageLookup(server, "actions of a tenant", "view=actions&tenant=tenant-0", "operator"),
		pageLookup(server, "open calls", "view=calls", "call-of-stopped-message", "call-of-stopped-request"),
		pageLookup(server, "resolve form", "view=resolve&tenant=tenant-0&consumer=checkout&key=stopped-request&step=charge", "call-of-stopped-request"),
	}
}

func pageLookup(server *httptest.Server, title, query string, want ...string) lookup {
	return lookup{title, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/?"+query, nil)
		if err != nil {
			return err
		}
		response, err := server.Client().Do(request)
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()
		page, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		return checkAnswer(string(page), response.StatusCode, http.StatusOK, want)
	}}
}

// checkAnswer checks a page and its status, or a command's output and its exit code.
func checkAnswer(text string, code, wantCode int, want []string) error {
	if code != wantCode || strings.Contains(text, `role="alert"`) {
		return fmt.Errorf("code %d, want %d and no error, in:\n%s", code, wantCode, text)
	}
	for _, w := range want {
		if !strings.Contains(text, w) {
			return fmt.Errorf("%q is missing in:\n%s", w, text)
		}
	}
	return nil
}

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

func commandLookups(program, url string, order int) []lookup {
	command := func(title string, exit int, want string, args ...string) lookup {
		return lookup{title, func(ctx context.Context) error {
			process := exec.CommandContext(ctx, program, append(args, "--timeout", stepTimeout.String())...)
			process.Env = append(os.Environ(), "ACKAFTER_DATABASE_URL="+url)
			output, err := process.CombinedOutput()
			if process.ProcessState == nil {
				return err
			}
			return checkAnswer(string(output), process.ProcessState.ExitCode(), exit, []string{want})
		}}
	}
	id := strconv.Itoa(order)
	return []lookup{
		command("ackafter show KEY", 0, "worker:1", "show", id+"|paid"),
		command("ackafter show BEGINNING", 3, id+"|shipped", "show", id),
		command("ackafter stats", 0, "checkout", "stats"),
	}
}
