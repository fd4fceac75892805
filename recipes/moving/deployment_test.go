package moving_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const partitions = 4

// The ledger has no unique constraint, so a second run shows.
const walletTables = `
	create table handled_events (id text primary key);
	create table accounts (id text primary key, cents bigint not null default 0);
	create table ledger (event_id text, account text references accounts, cents bigint, process text default current_setting('application_name'));
	insert into accounts (id) select 'a' || n from generate_series(0, 9) n`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until polls for a state of a server, which sends no signal.
func until(t *testing.T, what string, reached func() bool) {
	t.Helper()
	deadline := time.After(2 * time.Minute)
	for !reached() {
		select {
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// deployment is the service's database, its topic and its producer. Only the test's goroutine uses it.
type deployment struct {
	t        *testing.T
	db       pgtest.DB
	url      string
	pool     *pgxpool.Pool
	brokers  []string
	topic    string
	client   sarama.Client
	producer sarama.SyncProducer

	started int               // processes
	events  int               // of the traffic
	sent    map[string]bool   // by event id
	ends    [partitions]int64 // the next offsets
}

// newDeployment does not create the inbox tables.
func newDeployment(t *testing.T) *deployment {
	t.Helper()
	db := pgtest.Empty(t, pgtest.URL(t, pgtest.Postgres))
	d := &deployment{
		t: t, db: db, url: db.Address(t), pool: db.Pool(t, nil), sent: map[string]bool{},
		brokers: strings.Split(testenv.Server(t, "ACKAFTER_TEST_KAFKA"), ","), topic: "moving-" + rand.Text(),
	}
	d.exec(walletTables)
	kafkatest.CreateTopic(t, d.brokers, d.topic, partitions, nil)
	var err error
	d.client, err = sarama.NewClient(d.brokers, clientConfig())
	must(t, err)
	t.Cleanup(func() { _ = d.client.Close() })
	d.producer, err = sarama.NewSyncProducerFromClient(d.client)
	must(t, err)
	t.Cleanup(func() { _ = d.producer.Close() })
	return d
}

func (d *deployment) exec(query string) {
	d.t.Helper()
	_, err := d.pool.Exec(d.t.Context(), query)
	must(d.t, err)
}

func (d *deployment) count(query string, args ...any) (n int) {
	d.t.Helper()
	must(d.t, d.pool.QueryRow(d.t.Context(), query, args...).Scan(&n))
	return n
}

// record returns a deposit of one cent.
func (d *deployment) record(id, account string, partition int) *sarama.ProducerMessage {
	d.sent[id] = true
	return &sarama.ProducerMessage{
		Topic: d.topic, Partition: int32(partition % partitions), Key: sarama.StringEncoder(account),
		Value: sarama.StringEncoder(fmt.Sprintf(`{"id":%q,"account":%q,"cents":1}`, id, account)),
	}
}

func (d *deployment) send(records ...*sarama.ProducerMessage) {
	d.t.Helper()
	must(d.t, d.producer.SendMessages(records))
	for _, r := range records {
		d.ends[r.Partition] = max(d.ends[r.Partition], r.Offset+1)
	}
}

// sendNext sends a new event and two duplicates. One goes to another member's partition at the same time, so
// that two processes race for it. The other repeats an event that an earlier release may have handled.
func (d *deployment) sendNext() {
	d.t.Helper()
	event := func(n, partition int) *sarama.ProducerMessage {
		return d.record(fmt.Sprint("auth0|", n), fmt.Sprint("a", n%10), partition)
	}
	n := d.events
	d.events++
	d.send(event(n, n), event(n, n+partitions/2), event(n/2, n+1))
}

func (d *deployment) trafficUntil(what string, reached func() bool) {
	d.t.Helper()
	until(d.t, what, func() bool {
		d.sendNext()
		return reached()
	})
}

// work sends traffic until the processes, one after the other, have each booked ten more events.
func (d *deployment) work(processes ...*process) {
	d.t.Helper()
	for _, p := range processes {
		booked := func() int { return d.count("select count(*) from ledger where process = $1", p.name) }
		want := booked() + 10
		d.trafficUntil(p.name+" books events", func() bool { return booked() >= want })
	}
}

// drain waits until the group has committed every record.
func (d *deployment) drain() {
	d.t.Helper()
	for partition, end := range d.ends {
		until(d.t, "the group has no lag", func() bool { return kafkatest.Committed(d.t, d.brokers, d.topic, d.topic, partition) == end })
	}
}

// rewind moves the group, which must have no members, to the start of the topic.
func (d *deployment) rewind() {
	d.t.Helper()
	coordinator, err := d.client.Coordinator(d.topic)
	must(d.t, err)
	request := &sarama.OffsetCommitRequest{Version: 2, ConsumerGroup: d.topic, ConsumerGroupGeneration: -1, RetentionTime: -1}
	for partition := range int32(partitions) {
		request.AddBlock(d.topic, partition, 0, 0, "")
	}
	until(d.t, "the empty group accepts the offsets", func() bool {
		_, err := coordinator.CommitOffset(request)
		must(d.t, err)
		return kafkatest.Committed(d.t, d.brokers, d.topic, d.topic, 0) == 0
	})
}

// audit drains the topic, and requires that no event is missing and that so many were booked twice.
func (d *deployment) audit(stage string, wantDoubled int) {
	d.t.Helper()
	d.drain()
	until(d.t, "no retry waits", func() bool { return d.count("select count(*) from inbox_parked where state <> 'dead'") == 0 })
	rows := d.count("select count(*) from ledger")
	booked := d.count("select count(distinct event_id) from ledger")
	type findings struct{ missing, doubled, centsOff, dead int }
	got := findings{
		missing: len(d.sent) - booked, doubled: rows - booked,
		centsOff: d.count("select sum(cents) from accounts") - rows, dead: d.count("select count(*) from inbox_parked"),
	}
	d.t.Logf("%s: %d events, %+v", stage, len(d.sent), got)
	if want := (findings{doubled: wantDoubled}); got != want {
		d.t.Fatalf("want %+v", want)
	}
}
