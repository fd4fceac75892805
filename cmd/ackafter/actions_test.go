package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/pipeline"
)

// actionCase is an action in each of its forms, and its record. The cases run in order on one database.
type actionCase struct {
	command string
	// page is the query and form the fields of its POST. Without a page, call takes its place.
	page, form string
	call       func(ctx context.Context, a *operations.Admin) error
	want       pastAction
	// onKey is a key whose history shows the action.
	onKey string
}

func errorOf[T any](_ T, err error) error { return err }

const correctedBody = `{"orderId":"D1"}`

func actionCases(died string) []actionCase {
	type admin = *operations.Admin
	first := operations.OutboxRequest{Filter: driver.OutboxFilter{IDs: []int64{1}}}
	return []actionCase{{
		command: "dead correct 11 -", page: "view=correct&id=11&died=" + died, form: "body=" + correctedBody,
		call: func(ctx context.Context, a admin) error {
			p, err := a.GetParked(ctx, 11)
			if err != nil {
				return err
			}
			return a.Correct(ctx, p, []byte(correctedBody))
		},
		want: pastAction{Action: "correct", Consumer: "shop", MessageKey: "D1", Count: 1}, onKey: "D1",
	}, {
		command: "dead retry 12 13", page: "view=confirm&action=retry&id=12&id=13",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.Apply(ctx, operations.BulkRequest{Action: operations.Retry, IDs: []int64{12, 13}, BatchSize: 1}))
		},
		want: pastAction{Action: "retry", Consumer: "shop", Count: 2}, onKey: "D2",
	}, {
		command: "dead discard --state retry --all --yes", page: "view=confirm&action=discard&state=retry&all=1&before=9000000000000000", form: "limit=9",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.Apply(ctx, operations.BulkRequest{Action: operations.Discard, Note: "x", Filter: driver.ParkedFilter{State: driver.ParkedRetry}}))
		},
		want: pastAction{Action: "discard", Consumer: "shop", Detail: "state: retry", Count: 3}, onKey: "D3",
	}, {
		command: "pipeline resolve A2 charge --happened", page: "view=resolve&consumer=shop&key=A2&step=charge&attempt=1", form: "outcome=happened&empty=on",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.ResolveRun(ctx, inbox.Key{Consumer: "shop", MessageKey: "A2"}, "charge", pipeline.Outcome{Happened: true}))
		},
		want: pastAction{Action: "resolve", Consumer: "shop", MessageKey: "A2", Detail: "step charge has happened, with an empty result", Count: 1}, onKey: "A2",
	}, {
		command: "outbox retry 1", page: "view=outbox-confirm&action=retry&id=1",
		call: func(ctx context.Context, a admin) error { return errorOf(a.RetryOutbox(ctx, first)) },
		want: pastAction{Action: "outbox retry", Consumer: "billing", MessageKey: "A1|paid", Destination: "orders", Detail: "messages: 1, of the ids [1]", Count: 1}, onKey: "A1|paid",
	}, {
		command: "outbox discard 1", page: "view=outbox-confirm&action=discard&id=1",
		call: func(ctx context.Context, a admin) error { return errorOf(a.DiscardOutbox(ctx, first)) },
		want: pastAction{Action: "outbox discard", Consumer: "billing", MessageKey: "A1|paid", Destination: "orders", Detail: "messages: 1, of the ids [1]", Count: 1}, onKey: "A1|paid",
	}, {
		command: "outbox discard --all --yes",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.DiscardOutbox(ctx, operations.OutboxRequest{All: true}))
		},
		want: pastAction{Action: "outbox discard", Detail: "messages: 3", Count: 3}, onKey: "A1|shipped",
	}, {
		command: "timer cancel expiry T1", page: fmt.Sprint("view=timer&action=cancel&job=expiry&timer=T1&due=", timerDue.UnixMicro()),
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.CancelTimer(ctx, operations.Timer{Job: "expiry", ID: "T1"}))
		},
		want: pastAction{Action: "timer cancel", Consumer: "shop", MessageKey: "T1|placed", Destination: "job:expiry", Detail: "timer T1, set for 2200-01-02T03:04:05Z", Count: 1}, onKey: "T1|placed",
	}, {
		command: "timer run expiry T2", page: fmt.Sprint("view=timer&action=run&job=expiry&timer=T2&due=", timerDue.UnixMicro()),
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.RunTimer(ctx, operations.Timer{Job: "expiry", ID: "T2"}))
		},
		want: pastAction{Action: "timer run", Consumer: "shop", MessageKey: "T2|placed", Destination: "job:expiry", Detail: "timer T2, set for 2200-01-02T03:04:05Z", Count: 1}, onKey: "T2|placed",
	}, {
		command: "pause shop", page: "view=pause&consumer=shop",
		call: func(ctx context.Context, a admin) error { return errorOf(a.Pause(ctx, "shop", 0, "")) },
		want: pastAction{Action: "pause", Consumer: "shop", Count: 1},
	}, {
		command: "resume shop", page: "view=resume&consumer=shop",
		call: func(ctx context.Context, a admin) error { return errorOf(a.Resume(ctx, "shop")) },
		want: pastAction{Action: "resume", Consumer: "shop", Count: 1},
	}, {
		command: "outbox pause mail", page: "view=pause&destination=mail",
		call: func(ctx context.Context, a admin) error {
			_, _, err := a.PauseOutbox(ctx, "mail", 0, "")
			return err
		},
		want: pastAction{Action: "pause", Destination: "mail", Count: 1},
	}, {
		command: "outbox resume mail", page: "view=resume&destination=mail",
		call: func(ctx context.Context, a admin) error { return errorOf(a.ResumeOutbox(ctx, "mail")) },
		want: pastAction{Action: "resume", Destination: "mail", Count: 1},
	}, {
		command: "forget --prefix F --yes",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.EraseAll(ctx, driver.EraseRequest{MessageKey: "F", Prefix: true, Limit: 1}, nil))
		},
		want: pastAction{Action: "forget", MessageKey: "F", Detail: "results: 3, keys: 0, parked: 0, steps: 0, outbox: 0, actions: 0, by prefix", Count: 1}, onKey: "F|2",
	}, {
		command: "forget --undo F|1 F|2 --consumer shop --tenant acme --yes",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.Undo(ctx, operations.UndoRequest{Consumer: "shop", Tenant: "acme", MessageKeys: []string{"F|1", "F|2"}}))
		},
		want: pastAction{Action: "undo", Consumer: "shop", Tenant: "acme", Detail: "keys: 2, parked: 0, steps: 0, outbox: 0", Count: 2}, onKey: "F|1",
	}, {
		command: "forget F|3 --keys --yes",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.Erase(ctx, driver.EraseRequest{MessageKey: "F|3", Keys: true, Limit: 9}))
		},
		want: pastAction{Action: "forget keys", Detail: "results: 0, keys: 1, parked: 0, steps: 0, outbox: 0, actions: 0, of the key with the SHA-256 " + keyHash("F|3"), Count: 1},
	}, {
		command: "horizon reset --consumer shop --source orders",
		call:    func(ctx context.Context, a admin) error { return a.ResetHorizon(ctx, "shop", "orders") },
		want:    pastAction{Action: "horizon reset", Consumer: "shop", Detail: "orders", Count: 1},
	}, {
		command: "consumer dismiss-losses old",
		call:    func(ctx context.Context, a admin) error { return errorOf(a.DismissLosses(ctx, "old")) },
		want:    pastAction{Action: "dismiss losses", Consumer: "old", Detail: "lost commits " + lostPeriod + ` for "kafka:orders/0"`, Count: 1},
	}, {
		command: "pipeline dismiss n1", page: "view=dismiss&notice=n1",
		call: func(ctx context.Context, a admin) error { return errorOf(a.DismissNotice(ctx, "n1")) },
		want: pastAction{Action: "dismiss notice", Consumer: "api", Detail: "correlation id c0ffee, step charge, began " + pinned.UTC().Format(time.RFC3339), Count: 1},
	}, {
		command: "consumer retire old", page: "view=retire&consumer=old",
		call: func(ctx context.Context, a admin) error { return errorOf(a.RetireConsumer(ctx, "old")) },
		want: pastAction{Action: "retire", Consumer: "old", Count: 1},
	}, {
		command: "consumer rename shop store --stopped --yes",
		call: func(ctx context.Context, a admin) error {
			return errorOf(a.RenameConsumer(ctx, operations.RenameRequest{From: "shop", To: "store", Stopped: true}))
		},
		want: pastAction{Action: "rename", Consumer: "store", Detail: "from shop, keys: 2, parked: 4, steps: 4, outbox: 1", Count: 1},
	}}
}

func TestEveryActionLeavesOneRecord(t *testing.T) {
	t.Parallel()
	for _, origin := range []string{"command", "page", "Go"} {
		t.Run(origin, func(t *testing.T) {
			t.Parallel()
			onEachDatabase(t, func(t *testing.T, term *terminal) { checkRecords(t, term, origin) })
		})
	}
}

func checkRecords(t *testing.T, term *terminal, origin string) {
	charged(t, term)
	backlog(term)
	term.insertTimer("", "T1", timerDue)
	term.insertTimer("", "T2", timerDue)
	for i, n := range []string{"1", "2", "3"} {
		term.insertParked(parkedRow{id: int64(11 + i), consumer: "shop", key: "D" + n, state: "dead", reason: "permanent error", parked: ago(time.Hour)})
		term.insertKey(keyRow{consumer: "shop", tenant: "acme", key: "F|" + n, result: []byte("{}")})
	}
	term.insert("inbox_consumers", []string{"consumer", "key_definition", "first_seen_at", "last_seen_at"}, "old", "json:id;v1", term.moment(pinned), term.moment(pinned))
	term.reportLoss(driver.Loss{Consumer: "old"})
	term.insert("inbox_notices", []string{"id", "consumer", "step", "correlation_id", "started_at"}, "n1", "api", "charge", "c0ffee", term.moment(pinned))
	term.insert("inbox_horizons", []string{"consumer", "source", "updated_at"}, "shop", "orders", term.moment(pinned))
	store, err := inboxsql.New(term.fixtureDB())
	noError(t, err)
	admin, err := operations.New(store, term.fixtureDB(), nil)
	noError(t, err)
	dashboard, err := inboxui.New((*inboxadmin.Admin)(admin), &inboxui.Config{
		AllowActions: true, AllowCorrections: true, ShowBodies: true, Timeout: time.Minute,
		User: func(*http.Request) string { return "jo" }, Logger: slog.New(slog.DiscardHandler),
	})
	noError(t, err)
	send := func(method, query, form string, status int) string {
		r := httptest.NewRequestWithContext(t.Context(), method, "/?"+query, strings.NewReader(form))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		w := httptest.NewRecorder()
		if dashboard.ServeHTTP(w, r); w.Code != status {
			t.Fatalf("%s: status %d:\n%s", query, w.Code, w.Body)
		}
		return w.Body.String()
	}
	for i, c := range actionCases(fmt.Sprint(ago(time.Hour).UnixMicro())) {
		note := fmt.Sprint("ticket-", 100+i)
		switch {
		case origin == "command":
			term.stdin = strings.NewReader(correctedBody)
			term.run(append(strings.Fields(c.command), "--user", "jo", "--note", note)...).expect(t, exitOK)
		case origin == "page" && c.page != "":
			send(http.MethodPost, c.page, c.form+"&note="+note, http.StatusSeeOther)
		default:
			noError(t, c.call(t.Context(), admin.As("jo", note)))
		}
		all, err := admin.Actions(t.Context(), operations.ActionFilter{Fold: true})
		if err != nil || len(all) != i+1 {
			t.Fatalf("%s: %d records, want %d: %v", c.command, len(all), i+1, err)
		}
		x := all[0]
		got := pastAction{Action: x.Action, Detail: x.Detail, Consumer: x.Consumer, Tenant: x.Tenant, MessageKey: x.MessageKey, Destination: x.Destination, Count: x.Count}
		if got != c.want || x.User != "jo" || x.Note != note {
			t.Errorf("%s: stored\n%+v, want\n%+v", c.command, x, c.want)
		}
		if c.onKey != "" && !strings.Contains(send(http.MethodGet, "view=key&key="+c.onKey, "", http.StatusOK), note) {
			t.Errorf("%s: the page of %s does not show it", c.command, c.onKey)
		}
	}
	term.run("actions").expect(t, exitOK, "2 (--of ", "refused, attempt 3: ")
	term.run("actions", "--json").lacks(t, `"count": 2`)
	term.run("actions", "--json", "--fold").expect(t, exitOK, `"count": 2`)
	term.run("show", "A1|paid").expect(t, exitOK, "outbox discard")
}

func TestOutboxBodiesCanBeSaved(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		backlog(term)
		file := filepath.Join(t.TempDir(), "body")
		term.run("outbox", "show", "1", "--save-body", file).lacks(t, "secret")
		if saved, err := os.ReadFile(file); string(saved) != "secret" {
			t.Errorf("saved %q, %v", saved, err)
		}
		term.run("outbox", "show", "2", "--save-body", file).expect(t, exitFailure, "exists")
		term.run("outbox", "show", "1", "--json").lacks(t, "secret")
		term.run("outbox", "show", "1", "--body").expect(t, exitOK, "A1|paid", "refused", "secret")
		term.run("outbox", "show", "1", "--scheduled").expect(t, exitNotFound, "no outbox message 1")
		term.run("outbox", "list", "--refused", "--bodies", "--json").expect(t, exitOK, "secret")
		term.run("outbox", "list", "--bodies").expect(t, exitUsage, "--json")
	})
}

func TestChangesWarnOfOpenCalls(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		charged(t, term)
		term.run("forget", "A1").lacks(t, "open call")
		term.run("dead", "retry", "5", "--dry-run").lacks(t, "open call")
		for _, args := range commandLines("forget A2", "forget A2 --keys --prefix --dry-run", "dead discard --all --dry-run",
			"dead discard 5 --note x", "forget --undo A2 --consumer shop", "forget A2 --yes --note x") {
			term.run(args...).expect(t, exitOK, "1 open call of unknown outcome")
		}
		term.run("actions").expect(t, exitOK, "open calls: 1")
	})
}

func TestCommandsNameNearKeys(t *testing.T) {
	t.Parallel()
	term := onSQLite(t)
	term.must("migrate", "up")
	for i, key := range []string{"4803|paid", "48030|paid"} {
		term.insertParked(parkedRow{id: int64(i + 1), consumer: "shop", key: key, state: "dead", reason: "permanent error"})
	}
	for line, code := range map[string]int{
		"dead list --key 4803": exitOK, "dead list --key 4803 --json": exitOK, "dead list --group --key 4803": exitOK,
		"dead export --key 4803": exitOK, "actions --key 4803": exitOK,
		"dead retry --key 4803": exitNotFound, "dead discard --key 4803 --dry-run": exitNotFound,
		"pipeline resolve 4803 charge --not-happened": exitNotFound, "forget --undo 4803 --consumer shop": exitNotFound,
	} {
		o := term.run(strings.Fields(line)...)
		o.expect(t, code, `"4803|paid"`)
		o.lacks(t, "48030")
	}
	term.run("dead", "list", "--key", "4803|paid", "--state", "retry").lacks(t, "Similar")
}
