package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestForgetKey(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		orders(t, term)
		key := "A1|order.paid"
		term.run("forget", key).expect(t, exitOK, "would be erased: 1 result, 1 parked message", "pass --yes")
		if n := term.count("select count(*) from inbox_parked where body is not null"); n == 0 {
			t.Fatal("it was done without --yes")
		}
		o := term.run("forget", key, "--note", "jo: request 4711", "--yes")
		o.expect(t, exitOK, "erased: 1 result, 1 parked message")
		var line struct {
			Time            time.Time
			Event, Note     string
			KeySHA256       string `json:"key_sha256"`
			Results, Parked int
			Complete        bool
		}
		if err := json.Unmarshal([]byte(o.stderr), &line); err != nil {
			t.Fatalf("%v: %s", err, o.stderr)
		}
		if !line.Time.Equal(pinned) || line.Event != "ackafter forget" || line.Note != "jo: request 4711" || len(line.KeySHA256) != 64 ||
			line.Results != 1 || line.Parked != 1 || !line.Complete || strings.Contains(o.stderr, "A1") {
			t.Errorf("the line for the records: %s", o.stderr)
		}
		term.run("show", key).expect(t, exitOK, "1 discarded")
		o = term.run("dead", "show", "7", "--body")
		o.expect(t, exitOK, "note          jo: request 4711", "\ndiscarded     ")
		o.lacks(t, "dead since", "error  ", "orders/3/A1") // The lane holds the broker's key.
		term.run("forget", key, "--note", "jo: again", "--yes").expect(t, exitNotFound, "nothing to erase")
		term.run("forget", key).expect(t, exitNotFound, "nothing to erase")

		term.run("forget", key, "--consumer", "mailer", "--keys").expect(t, exitOK, "would be erased: 1 key with stored results, 0 parked")
		term.run("forget", key, "--keys", "--note", "jo: request 4711", "--yes", "--json").expect(t, exitOK, `"done": true`, `"keys": 2`, `"parked": 1`)
		term.run("show", key).expect(t, exitNotFound)
	})
}

func TestForgetTenant(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		orders(t, term)
		before := term.count("select count(*) from inbox where tenant = ''")
		term.run("forget", "--tenant", "acme", "--keys").expect(t, exitOK, "1 key with stored results, 1 parked message", "counts as new and runs", "behind the horizon, it becomes a dead letter")
		if term.schema != "" {
			term.exec("update inbox_parked set lease_until = now() + interval '1 hour' where id = 8")
			term.run("forget", "--tenant", "acme", "--keys", "--note", "jo: ended", "--yes").expect(t, exitFailure, "1 key with stored results, 0 parked", "run the command again")
			term.exec("update inbox_parked set lease_until = null")
		}
		term.run("forget", "--tenant", "acme", "--keys", "--note", "jo: ended", "--yes").expect(t, exitOK, "1 parked message", `"tenant":"acme"`)
		if n := term.count("select (select count(*) from inbox where tenant = 'acme') + (select count(*) from inbox_parked where tenant = 'acme')"); n != 0 {
			t.Errorf("%d rows are left", n)
		}
		if n := term.count("select count(*) from inbox where tenant = ''"); n != before {
			t.Errorf("%d rows of others, want %d", n, before)
		}
	})
}

func TestForgetFlags(t *testing.T) {
	t.Parallel()
	term := onSQLite(t)
	term.must("migrate", "up")
	for _, args := range [][]string{
		{}, {""}, {"a\x00b"}, {"a\xff"}, {"K", "L"}, {"K", "--yes"}, {"K", "--yes", "--note", " "}, {"K", "--yes", "--dry-run", "--note", "x"},
		{"K", "--note", strings.Repeat("x", 501)}, {"--consumer", "billing"},
	} {
		if o := term.run(append([]string{"forget"}, args...)...); o.code != exitUsage {
			t.Errorf("%q: exit code %d: %s", args, o.code, o.stderr)
		}
	}
}
