package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

const (
	operationsPath   = "../../docs/operations.md"
	deadLettersPath  = "../../docs/dead-letters.md"
	personalDataPath = "../../docs/personal-data.md"
	recoveryPath     = "../../docs/recovery.md"
	movePath         = "../../docs/moving-the-database.md"
	databasePath     = "../../docs/database.md"
	deployingPath    = "../../docs/deploying.md"
)

// shop fills the database with what the pages for operators tell of.
func shop(t *testing.T, term *terminal) {
	t.Helper()
	term.must("migrate", "up")
	term.insertConsumer("billing", "json:orderId,eventType;v1")
	term.insertConsumer("shipping", "json:orderId,eventType;v1")
	body := func(order string, more string) []byte {
		return []byte(`{"orderId":"` + order + `","eventType":"paid"` + more + `}`)
	}
	term.insertKey(keyRow{
		consumer: "billing", key: "A1|paid", fingerprint: []byte{0x3f, 0xb2, 0xc1, 0xa0, 0x9d, 0x4e}, messageID: "orders/3/4711",
		source: "kafka:orders/3", position: at(4711), worker: "billing-7f9c:1", traceID: "0af7651916cd43dd8448eb211c80319c",
		attempts: 2, result: []byte(`{"charge":"ch_1"}`), processed: ago(3 * time.Minute), expires: ago(-7 * 24 * time.Hour),
	})
	term.insertReplays("billing", "A1|paid", ago(3*time.Minute), 1)
	term.insertReread("billing", "kafka:orders/3", 4000, 9000, ago(3*time.Minute))
	term.insertReread("billing", "kafka:orders/3", 4500, 9000, ago(2*time.Minute))
	term.insertKey(keyRow{
		consumer: "billing", key: "A2|paid", fingerprint: []byte{1, 2, 3, 4, 5, 6}, source: "kafka:orders/1", position: at(4000),
		worker: "billing-7f9c:1", result: []byte(`{"charge":"ch_2"}`), processed: ago(26 * time.Hour), expires: ago(-6 * 24 * time.Hour),
	})
	for i, id := range []int64{11, 12, 14} {
		order := fmt.Sprint("B", i+1)
		term.insertParked(parkedRow{
			id: id, consumer: "billing", key: order + "|paid", state: "dead", reason: "attempts exhausted", attempts: 15,
			err:     fmt.Sprintf(`charge %d: column "currency" does not exist (SQLSTATE 42703)`, 900+id),
			failure: "5f0c9a2be1d34c77", body: body(order, ""), source: "kafka:orders/3", position: at(4700 + id), parked: ago(time.Duration(5-i) * time.Hour),
		})
	}
	term.insertParked(parkedRow{
		id: 15, consumer: "billing", key: "A2|paid", state: "dead", reason: "conflict", fingerprint: []byte{9, 8, 7, 6, 5, 4},
		err: "the key was handled before with another body: changed: cents (fingerprint 01ac5d7e3f6b0c91, the first one's is 019f1c2b7a5e4d38); if both are the same event, set Config.Fingerprint to ignore what differs", failure: "c0ffee11c0ffee11", body: body("A2", `,"cents":1250`),
		source: "kafka:orders/1", position: at(4130), parked: ago(2 * time.Hour), worker: "billing-7f9c:1",
	})
	term.insertParked(parkedRow{
		id: 16, consumer: "billing", key: "A3|paid", state: "dead", reason: "effects unknown", attempts: 1, failure: "de1e7edde1e7edde",
		err: "the handler ended the transaction, which belongs to the inbox", body: body("A3", ""), parked: ago(90 * time.Minute),
	})
	for i, id := range []int64{17, 18} {
		term.insertParked(parkedRow{
			id: id, consumer: "billing", key: fmt.Sprintf("invalid:%032x", id), state: "dead", reason: "invalid key", failure: "81e3a6f7c2b45d90",
			err: `key: field "orderId" is missing`, body: []byte(`{"test":1}`), parked: ago(time.Duration(80-i) * time.Minute),
		})
	}
	term.insertConsumer("search", "json:order.id;v1")
	for id := int64(31); id <= 33; id++ {
		term.insertParked(parkedRow{
			id: id, consumer: "search", key: fmt.Sprintf("invalid:%032x", id), state: "dead", reason: "invalid key", failure: "7be0c5d1f3a29486",
			err: `key: field "order" is missing`, body: body(fmt.Sprint("A", id), ""), parked: ago(5 * time.Minute),
		})
	}
	lane := "orders/1/A9"
	term.insertParked(parkedRow{
		id: 21, consumer: "shipping", key: "A9|paid", lane: lane, state: "retry", reason: "attempt failed", attempts: 6, failure: "0dd0b0a7c4f1e5aa",
		err: "dial warehouse:443: no route to host", body: body("A9", ""), source: "kafka:orders/1", position: at(4120), parked: ago(4 * time.Minute),
		updated: ago(time.Minute), next: ago(-5 * time.Second),
	})
	for id, event := range map[int64]string{22: "packed", 23: "changed"} {
		term.insertParked(parkedRow{
			id: id, consumer: "shipping", key: "A9|" + event, lane: lane, state: "waiting", reason: "waits for its lane",
			body: body("A9", ""), parked: ago(3 * time.Minute), source: "kafka:orders/1", position: at(4100 + id),
		})
	}
	term.insertParked(parkedRow{
		id: 24, consumer: "shipping", key: "A7|paid", state: "retry", reason: "attempt failed", attempts: 5, failure: "0dd0b0a7c4f1e5aa",
		err: "dial warehouse:443: no route to host", body: body("A7", ""), parked: ago(2 * time.Minute), next: ago(time.Second), lease: ago(-time.Minute),
	})
}

// It follows the repairs of the pages for operators, and checks the rows after each.
func TestOperationsDocument(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		shop(t, term)
		term.follow(operationsPath, "List them, and skip the backoff")[0].expect(t, exitOK, "A9|packed", "waits for its lane")

		term.follow(deadLettersPath, "or group them by failure")[0].expect(t, exitOK, "5f0c9a2be1d34c77")
		term.follow(deadLettersPath, "Deploy the fix, try one message")[1].expect(t, exitOK, "would be retried: 2 messages")
		term.wantRows(3, "state = 'retry' and consumer = 'billing'", "inbox_parked")

		export := filepath.Join(t.TempDir(), "garbage.jsonl")
		term.follow(deadLettersPath, "Discarding deletes the body", "garbage.jsonl", export)
		term.wantRows(2, "state = 'discarded' and body is null", "inbox_parked")
		saved, err := os.ReadFile(export)
		noError(t, err)
		if n := strings.Count(string(saved), `{\"test\":1}`); n != 2 {
			t.Errorf("the export has %d bodies, want 2:\n%s", n, saved)
		}

		term.follow(deadLettersPath, "To retry everything after an outage")
		term.wantRows(2, "state = 'dead'", "inbox_parked")
		term.wantRows(2, "state = 'dead' and reason in ('conflict', 'effects unknown')", "inbox_parked")

		term.follow(deadLettersPath, "## What happened to a key")[0].expect(t, exitOK, "billing-7f9c:1", "kafka:orders/3")

		const preview = "Preview the erasure"
		term.follow(personalDataPath, preview)
		term.wantRows(2, "result is not null", "inbox")
		term.follow(personalDataPath, preview, "--dry-run", "--yes --note 'erasure request'")
		term.wantRows(1, "result is null and message_key = 'A1|paid'", "inbox")
		term.wantRows(1, "result is not null", "inbox")
	})
}

// follow runs the first block of commands after a text in a page. Each must succeed. replacements are pairs of an
// old and a new text.
func (term *terminal) follow(path, text string, replacements ...string) (outputs []output) {
	term.t.Helper()
	page, err := os.ReadFile(path)
	noError(term.t, err)
	_, rest, _ := strings.Cut(string(page), text)
	block := regexp.MustCompile(`(?m)(^    ackafter .*\n)+`).FindString(rest)
	if block == "" {
		term.t.Fatalf("%s has no commands after %q", path, text)
	}
	for line := range strings.Lines(strings.NewReplacer(replacements...).Replace(block)) {
		o := term.run(words(strings.TrimSpace(line))[1:]...)
		o.expect(term.t, exitOK)
		outputs = append(outputs, o)
	}
	return outputs
}

// Every command line that the documents show in a block can be parsed.
func TestDocumentedCommands(t *testing.T) {
	t.Parallel()
	found := 0
	for _, path := range []string{
		operationsPath, deadLettersPath, personalDataPath, recoveryPath, movePath,
		deployingPath, "../../docs/getting-started.md", "../../docs/retention.md", "../../docs/kafka.md", "../../docs/rabbitmq.md",
	} {
		document, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(document)) {
			command, ok := strings.CutPrefix(strings.TrimSpace(line), "ackafter ")
			if !ok || !strings.HasPrefix(line, "    ") {
				continue
			}
			found++
			command, _, _ = strings.Cut(command, " #")
			for _, flag := range []string{"--dir ", "--output "} { // Keep their files out of the source tree.
				command = strings.Replace(command, flag, flag+"'"+t.TempDir()+"'/", 1)
			}
			o := onSQLite(t).run(words(command)...)
			if o.code == exitUsage {
				t.Errorf("%s: ackafter %s\n%s", path, command, o.stderr)
			}
		}
	}
	if found < 15 {
		t.Errorf("only %d commands were found", found)
	}
}

// words splits a command line as a shell would, as far as documents need it.
func words(line string) (all []string) {
	word, quoted, started := "", false, false
	for _, r := range line {
		switch {
		case r == '\'':
			quoted, started = !quoted, true
		case r == ' ' && !quoted:
			if started {
				all = append(all, word)
			}
			word, started = "", false
		default:
			word, started = word+string(r), true
		}
	}
	if started {
		all = append(all, word)
	}
	return all
}
