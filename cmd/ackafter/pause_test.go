package main

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
)

func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.insertConsumer("billing", "json(id)")
		term.run("pause", "biling").expect(t, 3, `are "billing"`)
		term.run("resume", "biling").expect(t, 3, `are "billing"`)
		term.run("pause", "billing", "--for", "0s").expect(t, 2, "must be positive")
		term.run("resume", "billing").expect(t, exitOK, "consumer billing was not paused")
		term.run("stats", "--json").expect(t, exitOK, `"pauses": []`)

		o := term.run("pause", "billing", "--note", "jo\x1b[2J")
		o.expect(t, exitOK, "paused consumer billing until it is resumed", `"event":"ackafter pause","consumer":"billing"`, `"complete":true`)
		o.lacks(t, "\x1b")
		o.expect(t, exitOK, "callers of Process get ErrPaused")
		term.run("outbox", "pause", "mail", "--note", strings.Repeat("я", 501)).expect(t, exitUsage, "500 characters")
		term.run("outbox", "pause", "mail", "--note", strings.Repeat("я", 500)).expect(t, exitOK)
		term.run("outbox", "resume", "mail").expect(t, exitOK)
		term.run("pause", "billing", "--for", "8s").expect(t, exitFailure, "pause: already paused by ", "until someone resumes it")
		term.run("pause", "billing", "--note", "another reason").expect(t, exitFailure, "pause: already paused by ")
		term.run("outbox", "pause", "orders", "--for", "1m").lacks(t, "Process")
		term.run("outbox", "pause", "orders", "--for", "1h").expect(t, exitOK, "paused destination orders until 2", "check its name")
		term.run("outbox", "pause", "orders", "--json").expect(t, exitOK, `"until": null`, `"unknown_destination": true`)
		term.insert("inbox_pauses", []string{"worker", "consumer", "destination", "reason", "note", "paused_at"}, "host:7", "billing", "", "breaker", "", term.moment(pinned))
		o = term.run("stats")
		o.expect(t, exitOK, "destination orders  operator  all", "consumer billing    operator  all", "consumer billing    breaker   host:7", "jo")
		o.lacks(t, "\x1b")
		o = term.run("stats", "--consumer", "billing", "--json")
		o.expect(t, exitOK, `"reason": "breaker"`, `"worker": "host:7"`, `"since": "2026-03-10T12:00:00Z"`)
		o.lacks(t, "orders")

		term.run("resume", "billing").expect(t, exitOK, "resumed consumer billing", `"event":"ackafter resume"`)
		term.run("outbox", "resume", "orders", "--json").expect(t, exitOK, `"was_paused": true`)
		term.run("stats").lacks(t, "operator")
	})
}

func TestRoleWithoutPauses(t *testing.T) {
	t.Parallel()
	owner := onPostgres(t)
	owner.must("migrate", "up")
	owner.insertConsumer("billing", "json(id)")
	role := fmt.Sprintf("cli_%x", rand.Uint64())
	owner.exec(fmt.Sprintf(`create role %[1]s login; grant usage on schema "%[2]s" to %[1]s;
		grant select, insert, update, delete on all tables in schema "%[2]s" to %[1]s; revoke all on inbox_pauses from %[1]s`, role, owner.schema))
	defer owner.exec("drop owned by " + role + "; drop role " + role)
	address, err := url.Parse(owner.url)
	noError(t, err)
	address.User = url.User(role)
	term := &terminal{t: t, url: address.String(), schema: owner.schema}

	grant := `grant select, insert, update, delete on "` + owner.schema + `".inbox_pauses to "` + role + `";`
	term.run("stats", "--json").expect(t, exitFailure, "42501", grant)
	term.run("check", "--accept", weakServer).expect(t, exitFailure, "privileges", grant)
	term.run("pause", "billing").expect(t, exitFailure, "42501", `"complete":false`, grant)
	term.run("consumer", "rename", "billing", "charges", "--note", "jo", "--yes").expect(t, exitFailure, "42501", grant)
	owner.wantRows(0, "consumer = 'charges'", "inbox_consumers")
}
