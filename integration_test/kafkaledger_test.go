package integration_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/outbox"
)

// kafkaLedger sends the events of accounts through Kafka to processes that book them and publish them again.
type kafkaLedger struct {
	*testing.T
	random    *rand.Rand
	in, out   *topic
	processes []*chaosConsumer
	victims   deck[*chaosConsumer]

	events     []ledgerEvent // those sent so far, without duplicates
	duplicates int
	accounts   map[string]ledgerAccount // what they add up to, by lane
}

func newKafkaLedger(t *testing.T) *kafkaLedger {
	t.Helper()
	seed, brokers := chaosSeed(t), servers.Kafka(t)
	t.Logf("ACKAFTER_TEST_SEED=%d", seed)
	return &kafkaLedger{
		T: t, random: rand.New(rand.NewPCG(seed, 1)), accounts: map[string]ledgerAccount{},
		in: newTopic(t, brokers, 8), out: newTopic(t, brokers, 1),
	}
}

const (
	ledgerTenants  = 100
	ledgerAccounts = 5 // of each tenant
	ledgerEvents   = 50_000
	ledgerExpiring = 2_000 // keys that each step adds for the purge
)

type ledgerAccount struct {
	Lane                       string
	Balance, Events, Misplaced int
}

func (l *kafkaLedger) startProcess(name string, s ledgerSetup) {
	self, err := os.Executable()
	if err != nil {
		l.Fatal(err)
	}
	dir := l.TempDir()
	s.Kafka, s.In, s.Out, s.Events = l.in.brokers, l.in.name, l.out.name, filepath.Join(dir, "events")
	s.Source = kafkasource.Of(l)
	setup, err := json.Marshal(s)
	if err != nil {
		l.Fatal(err)
	}
	p := &chaosConsumer{name: name, events: s.Events, process: &process{
		t: l.T, path: self, log: filepath.Join(dir, "child.log"), env: []string{"ACKAFTER_CHILD=ledger", envLedger + "=" + string(setup)},
	}}
	l.Cleanup(func() {
		if l.Failed() {
			l.Logf("the end of the log of %s:\n%s", name, p.process.tail())
		}
	})
	p.process.start()
	l.processes = append(l.processes, p)
}

func (l *kafkaLedger) groupIsWhole() bool {
	return kafkasource.Of(l).StableMembers(l.Context(), l.in.brokers, l.in.name) == len(l.processes)
}

// send produces new events. One in ten is followed by a duplicate, of itself or of any earlier one.
func (l *kafkaLedger) send(count int) {
	var events []ledgerEvent
	for range count {
		e := l.newEvent(1 + l.random.IntN(1000))
		events = append(events, e)
		if l.random.IntN(10) == 0 {
			events = append(events, []ledgerEvent{e, l.events[l.random.IntN(len(l.events))]}[l.random.IntN(2)])
			l.duplicates++
		}
	}
	l.produce(events...)
}

// newEvent returns the next event of a random account, and adds it to the expected result.
func (l *kafkaLedger) newEvent(amount int) ledgerEvent {
	e := ledgerEvent{
		Tenant: fmt.Sprint("tenant-", l.random.IntN(ledgerTenants)), Account: l.random.IntN(ledgerAccounts),
		Amount: amount, Fails: l.random.IntN(250) == 0,
	}
	lane := string(e.lane())
	a := l.accounts[lane]
	e.ID, e.Number = fmt.Sprintf("%d-%d", e.Account, a.Events), a.Events
	l.accounts[lane] = ledgerAccount{Lane: lane, Balance: a.Balance + e.Amount, Events: a.Events + 1}
	l.events = append(l.events, e)
	return e
}

func (l *kafkaLedger) produce(events ...ledgerEvent) {
	var records []kafka.Message
	for _, e := range events {
		body := orFatal(json.Marshal(e))(l.T)
		records = append(records, kafka.Message{Key: e.lane(), Value: body, Headers: []kafka.Header{{Key: "tenant", Value: []byte(e.Tenant)}}})
	}
	transport := &kafka.Transport{}
	defer transport.CloseIdleConnections()
	w := &kafka.Writer{
		Addr: kafka.TCP(l.in.brokers...), Topic: l.in.name, Transport: transport, Balancer: &kafka.Hash{},
		RequiredAcks: kafka.RequireAll, BatchSize: len(records), BatchTimeout: 10 * time.Millisecond,
	}
	defer w.Close()
	if err := w.WriteMessages(l.Context(), records...); err != nil {
		l.Fatal(err)
	}
}

// await waits for ok, and fails at once if a process has ended by itself.
func (l *kafkaLedger) await(what string, ok func() bool) {
	l.Helper()
	eventually(l.T, citusPatience, what, func() bool {
		for _, p := range l.processes {
			if state := p.process.state(); state != nil {
				l.Fatalf("%s ended by itself: %v", p.name, state)
			}
		}
		return ok()
	})
}

// checkPublished reads what the relays have published, and returns the number of records.
func (l *kafkaLedger) checkPublished() int64 {
	ctx, cancel := context.WithTimeout(l.Context(), citusPatience)
	defer cancel()
	end, err := l.out.end(ctx, l.out.name, 0)
	if err != nil {
		l.Fatal(err)
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: l.out.brokers, Topic: l.out.name, MaxWait: 100 * time.Millisecond})
	defer reader.Close()
	ids, next := map[ledgerEvent]string{}, map[string]int{}
	var wrong []string
	for reader.Offset() < end {
		m, err := reader.ReadMessage(ctx)
		var e ledgerEvent
		if err == nil {
			err = json.Unmarshal(m.Value, &e)
		}
		if err != nil {
			l.Fatal(err)
		}
		id := string(m.Headers[slices.IndexFunc(m.Headers, func(h kafka.Header) bool { return h.Key == outbox.HeaderID })].Value)
		if first, repeated := ids[e]; repeated {
			if first != id {
				wrong = append(wrong, fmt.Sprintf("%+v has two ids", e))
			}
			continue
		}
		if want := next[string(m.Key)]; e.Number != want {
			wrong = append(wrong, fmt.Sprintf("%+v came in place of number %d", e, want))
		}
		ids[e], next[string(m.Key)] = id, e.Number+1
	}
	for _, e := range l.events {
		if ids[e] == "" {
			wrong = append(wrong, fmt.Sprintf("%+v is missing", e))
		}
	}
	if len(wrong) > 0 || len(ids) != len(l.events) {
		l.Errorf("%d of %d events were published, with %d errors: %q", len(ids), len(l.events), len(wrong), wrong[:min(len(wrong), 10)])
	}
	return end
}

// checkAttempts reads what the processes have reported, and returns how often each thing happened.
func (l *kafkaLedger) checkAttempts() map[string]int {
	seen, used := map[string]int{}, map[string]int{}
	for _, p := range l.processes {
		events, err := os.ReadFile(p.events)
		if err != nil {
			l.Fatal(err)
		}
		for line := range bytes.Lines(events) {
			var e chaosEvent
			if err := json.Unmarshal(line, &e); err != nil {
				l.Fatalf("%s: %v", line, err)
			}
			seen[e.What]++
			failed := e.What == chaosRetry || e.What == string(inbox.WasParked) && e.Attempt > 0
			if failed && !strings.Contains(e.Reason, errWantedByEvent.Error()) {
				used[p.name+": "+e.Reason]++
			}
		}
		log, err := os.ReadFile(p.process.log)
		if err != nil {
			l.Fatal(err)
		}
		for _, bad := range []string{"outbox: the broker refused", "WARNING: DATA RACE", "fatal error:", "\npanic:"} {
			if at := bytes.Index(log, []byte(bad)); at >= 0 {
				l.Errorf("%s: %s", p.name, log[at:min(len(log), at+3000)])
			}
		}
	}
	for reason, n := range used {
		l.Errorf("a fault used %d attempts in %s", n, reason)
	}
	if seen[string(inbox.WasParked)] == 0 || seen[chaosPause] == 0 {
		l.Errorf("no message was parked, or no consumer noticed a crash: %v", seen)
	}
	return seen
}
