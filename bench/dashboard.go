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
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/text/display"
)

// dashboardOptions are the flags of the subcommand dashboard.
type dashboardOptions struct {
	keys                []int64
	tenants, dead, reps int
	commands            bool
}

func parseDashboard(args []string, messages io.Writer) (o dashboardOptions, err error) {
	flags := flag.NewFlagSet("bench dashboard", flag.ContinueOnError)
	flags.SetOutput(messages)
	keys := flags.String("keys", "1e6,1e7", "keys in each inbox, separated by commas")
	flags.IntVar(&o.tenants, "tenants", 0, "tenants; each uses all three consumers")
	flags.IntVar(&o.dead, "dead", 100_000, "dead letters")
	flags.IntVar(&o.reps, "reps", 5, "repetitions")
	flags.BoolVar(&o.commands, "commands", true, "also build and measure the command ackafter")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.keys, err = parseCounts("-keys", *keys, 100, maxRows); err != nil {
		return o, err
	}
	if o.tenants < 0 || o.dead < 1 || slices.Min(o.keys)/keysPerOrder < int64(o.tenants) {
		return o, fmt.Errorf("-dead must be positive, -tenants not negative, and -keys at least %d times -tenants", keysPerOrder)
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

// lookup is a page or command that an operator waits for. run returns an error unless the output is correct.
type lookup struct {
	title string
	run   func(ctx context.Context) error
	// once means that it is not repeated, because it reads all keys or leaves nothing to do.
	once bool
}

// largeInbox is a database of one size, and the milliseconds of each lookup in each repetition.
type largeInbox struct {
	*database
	keys    int64
	lookups []lookup
	took    [][]float64
}

func measureDashboard(ctx context.Context, s addresses, o *dashboardOptions, out, messages io.Writer) error {
	folder, err := os.MkdirTemp("", "ackafter-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(folder) }()
	program := filepath.Join(folder, "ackafter")
	if o.commands {
		if err := buildCommand(ctx, program, messages); err != nil {
			return err
		}
	}
	order := int(min(4711, slices.Min(o.keys)/keysPerOrder/2))
	var inboxes []*largeInbox
	for _, keys := range o.keys {
		d, err := makeDatabase(ctx, s.postgres, "bench_"+randomName())
		if err != nil {
			return err
		}
		defer d.drop(ctx)
		server, stop, err := serveDashboard(d)
		if err != nil {
			return err
		}
		defer stop()
		lookups := append([]lookup{scanLookup(d, order)}, pageLookups(server, o, order)...)
		if o.commands {
			lookups = append(lookups, commandLookups(program, d.url, o, order)...)
		}
		inboxes = append(inboxes, &largeInbox{d, keys, lookups, make([][]float64, len(lookups))})
	}
	machine, err := conditionsOf(ctx, inboxes[0].database)
	if err != nil {
		return err
	}
	for _, in := range inboxes {
		if err := fillDashboard(ctx, in.database, o, in.keys, messages); err != nil {
			return err
		}
	}
	if err := timeLookups(ctx, inboxes, o.reps); err != nil {
		return err
	}
	machine.LoadAfter = load()
	var b strings.Builder
	machine.write(&b)
	fmt.Fprintf(&b, "%d tenants, %d dead letters, %d repetitions\n\n", o.tenants, o.dead, o.reps)
	writeLookups(&b, inboxes)
	_, err = io.WriteString(out, b.String())
	return err
}

// writeLookups writes the median and the maximum at each size, and the last size's median divided by the first's.
func writeLookups(w io.Writer, inboxes []*largeInbox) {
	first, last := inboxes[0], inboxes[len(inboxes)-1]
	fmt.Fprintf(w, "%-40s", "case")
	for _, in := range inboxes {
		fmt.Fprintf(w, " %16s %12s", display.Plural(in.keys, "key"), "maximum")
	}
	fmt.Fprintf(w, " %8s\n", "growth")
	for i, l := range first.lookups {
		fmt.Fprintf(w, "%-40s", l.title)
		for _, in := range inboxes {
			fmt.Fprintf(w, " %16s %12s", milli(median(in.took[i])), milli(slices.Max(in.took[i])))
		}
		fmt.Fprintf(w, " %7.2fx\n", median(last.took[i])/median(first.took[i]))
	}
}

// timeLookups alternates between the sizes, so that a change of the machine's load affects them alike.
func timeLookups(ctx context.Context, inboxes []*largeInbox, reps int) error {
	for rep := range reps {
		for i, l := range inboxes[0].lookups {
			if l.once && rep < reps-1 {
				continue
			}
			for turn := range inboxes {
				in := inboxes[(rep+turn)%len(inboxes)]
				if err := in.time(ctx, i); err != nil {
					return fmt.Errorf("%s with %d keys: %w", l.title, in.keys, err)
				}
			}
		}
	}
	return nil
}

func (in *largeInbox) time(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if _, err := in.admin.Exec(ctx, restoreTargets); err != nil {
		return fmt.Errorf("restore the rows to change: %w", err)
	}
	start := time.Now()
	err := in.lookups[i].run(ctx)
	in.took[i] = append(in.took[i], time.Since(start).Seconds()*1000)
	return err
}

// tenantOf is the SQL function tenant_of.
func (o *dashboardOptions) tenantOf(order int) string {
	if o.tenants == 0 {
		return ""
	}
	return fmt.Sprint("tenant-", order%o.tenants)
}

// scanLookup is the baseline: how one would look for a key without knowing its tenant.
func scanLookup(d *database, order int) lookup {
	return lookup{title: "count(*) where message_key = KEY", once: true, run: func(ctx context.Context) error {
		var n int
		err := d.admin.QueryRow(ctx, `select count(*) from inbox where message_key = $1`, fmt.Sprint(order, "|paid")).Scan(&n)
		if err == nil && n != 2 {
			err = fmt.Errorf("%d rows, want 2", n)
		}
		return err
	}}
}

// serveDashboard serves the dashboard on loopback. Its Timeout is long, so that a slow page is measured and does
// not fail.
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
			AllowActions: true, ShowBodies: true, AllowCorrections: true, User: func(*http.Request) string { return "bench" }, Timeout: stepTimeout,
		})
	}
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	server = httptest.NewServer(handler)
	return server, func() { server.Close(); _ = db.Close() }, nil
}

func pageLookups(server *httptest.Server, o *dashboardOptions, order int) []lookup {
	id, tenant := strconv.Itoa(order), "&tenant="+o.tenantOf(order)
	search, key := "view=search&q=", "view=key&key="+id+"%7Cpaid"
	group := "&state=dead&consumer=billing&reason=attempts+exhausted&failure=0000000000000001"
	inGroup := int64(o.dead+failureKinds-1) / failureKinds
	return []lookup{
		pageLookup(server, "overview, 1h", "period=1h", "</b> handled", "invoices"),
		pageLookup(server, "overview, 24h", "period=24h", "</b> handled", "invoices"),
		pageLookup(server, "search, hit", search+id, ">"+id+"|paid<", ">"+id+"|shipped<"),
		pageLookup(server, "search, miss", search+"unknown", "No key begins with"),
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
		pageLookup(server, "confirmation of all", "view=confirm&action=discard&all=1", "Discard "+display.Plural(int64(o.dead+2), "message")+"?"),
		pageLookup(server, "outbox", "view=outbox", "invoices", "out/1<"),
		pageLookup(server, "actions", "view=actions", "<b>retry"),
		pageLookup(server, "actions of a tenant", "view=actions&tenant="+o.tenantOf(0), "<b>retry"),
		pageLookup(server, "messages of a key", "view=messages&key=0%7Crefunded", ">0|refunded<"),
		pageLookup(server, "body", "view=body&id=1", "xxxxx"),
		pageLookup(server, "correction form", "view=correct&id=1", "xxxxx"),
		pageLookup(server, "pause form", "view=pause&consumer=billing", "Pause"),
		pageLookup(server, "resume form", "view=resume&consumer=billing", "Resume"),
		pageLookup(server, "outbox confirmation", "view=outbox-confirm&action=discard&id=1", "Discard 1 outbox message"),
		pageLookup(server, "outbox body", "view=outbox-body&id=1", "xxxxx"),
		pageLookup(server, "open calls", "view=calls", "call-of-stopped-message", "call-of-stopped-request"),
		pageLookup(server, "resolve form", "view=resolve&tenant="+o.tenantOf(0)+"&consumer=checkout&key=stopped-request&step=charge", "call-of-stopped-request"),
	}
}

func pageLookup(server *httptest.Server, title, query string, want ...string) lookup {
	return lookup{title: title, run: func(ctx context.Context) error {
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
