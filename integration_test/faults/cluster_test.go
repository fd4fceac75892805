package faults_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
)

// faultPartitions is how many partitions the topic of the fault tests has.
const faultPartitions = 6

// A group of two members for each source and group protocol, with the default configuration, on a
// cluster of three brokers whose brokers are stopped, killed and restarted under load. After each
// fault consuming goes on by itself, nothing is lost, nothing is doubled,
// committed offsets never go back, and in the end nothing is left to do.
func TestBrokerFaults(t *testing.T) { //nolint:paralleltest // It measures times, and the machine is small.
	testenv.FullOnly(t)
	f := newFaults(t)
	for range kit.Sized(1, 3) {
		f.inject("the leader is stopped", func(t *testing.T) {
			id := f.leader(t)
			defer f.restart(t, id)
			began := time.Now()
			f.cluster.Stop(t, id)
			f.resumed(t, began)
		})
		leads := 0
		f.inject("the group's coordinator is killed", func(t *testing.T) {
			id := f.coordinator(t)
			leads = f.leads(t, id)
			t.Logf("it leads %d partitions", leads)
			defer f.restart(t, id)
			f.cluster.Kill(t, id)
			f.resumed(t, time.Now())
		})
		if leads == 0 || testenv.Soak() { // As a rule the coordinator was a leader too.
			f.inject("the leader is killed", func(t *testing.T) {
				id := f.leader(t)
				defer f.restart(t, id)
				f.cluster.Kill(t, id)
				f.resumed(t, time.Now())
			})
		}
		f.inject("rolling restart", func(t *testing.T) {
			for id := 1; id <= 3; id++ {
				f.cluster.Stop(t, id)
				f.restart(t, id)
			}
			f.resumed(t, time.Now())
		})
		f.inject("all brokers are stopped", func(t *testing.T) {
			f.cluster.Stop(t, 1, 2, 3)
			<-time.After(time.Duration(kit.Sized(10, 30)) * time.Second) // This is how long the fault lasts.
			f.cluster.Start(t, 1, 2, 3)
			f.resumed(t, time.Now())
		})
		if !testenv.Soak() {
			continue
		}
		f.inject("two of three brokers are killed", func(t *testing.T) {
			f.cluster.Kill(t, 1, 2)
			<-time.After(10 * time.Second) // This is how long the fault lasts.
			f.cluster.Start(t, 1, 2)
			f.resumed(t, time.Now())
		})
	}
	f.stop()
}

// Each broker in turn is stopped, killed and frozen. While it is away, each group gets a new member in place of an
// old one, and consuming goes on.
func TestEachBrokerFails(t *testing.T) { //nolint:paralleltest // It measures times, and the machine is small.
	testenv.FullOnly(t)
	f := newFaults(t)
	for _, fault := range []struct {
		name string
		hit  func(testing.TB, ...int)
	}{{"frozen", f.cluster.Freeze}, {"killed", f.cluster.Kill}, {"stopped", f.cluster.Stop}} {
		for id := 1; id <= 3; id++ {
			f.inject(fmt.Sprintf("broker %d is %s", id, fault.name), func(t *testing.T) {
				defer f.restart(t, id)
				fault.hit(t, id)
				f.resumed(t, time.Now())
				for _, g := range f.groups {
					f.replaceOldest(t, g)
				}
				f.resumed(t, time.Now())
			})
		}
	}
	f.stop()
}

// Each of a topic's three partitions has a single copy, and one broker is killed.
func TestUnorderedMessagesAvoidAnOfflinePartition(t *testing.T) { //nolint:paralleltest // It breaks the cluster.
	cluster := servers.Kafka3(t)
	topic := kit.NewCopiedTopic(t, cluster.Brokers, 3, 1)
	cluster.Kill(t, 1)
	kit.Eventually(t, time.Minute, "a partition is offline", func() bool {
		m, err := topic.Metadata(topic.Name)
		return err == nil && slices.ContainsFunc(m.Topics[0].Partitions, func(p kafkago.Partition) bool { return p.Error != nil })
	})
	publisher := kit.OrFatal(kafka.OpenPublisher(t.Context(), cluster.Brokers, topic.Name, nil))(t)
	defer publisher.Close(t.Context())
	var messages []*broker.Message
	for i := range 60 {
		messages = append(messages, &broker.Message{Lane: fmt.Sprint(i), Unordered: true, FromOutbox: true})
	}
	if err := publisher.Publish(t.Context(), messages...); err != nil {
		t.Error(err)
	}
}

// replaceOldest stops a member and starts a new one, and waits until that has partitions.
func (f *faults) replaceOldest(t *testing.T, g *faultGroup) {
	t.Helper()
	if err := g.members[0](); err != nil {
		t.Errorf("%s: Run = %v", g.kind, err)
	}
	g.members = g.members[1:]
	g.sources = g.sources[1:]
	began := time.Now()
	f.member(g)
	kit.Eventually(t, time.Minute, g.name+": the new member has partitions", func() bool { return len(g.sources[1].Stats().Partitions) > 0 })
	t.Logf("%s: a new member has partitions %v after its start", g.kind, time.Since(began).Round(10*time.Millisecond))
}

// faults is a cluster under load.
type faults struct {
	t       *testing.T
	cluster *servers.Cluster
	topic   *kit.Topic
	traffic *kit.Traffic
	groups  []*faultGroup
}

// faultGroup is a consumer group with a database of its own. All have one coordinator, because the
// cluster's log of offsets has one partition.
type faultGroup struct {
	kind     kafkasource.Kind
	name     string
	pool     *pgxpool.Pool
	progress *kit.Progress
	members  []func() error
	sources  []kafkasource.Source
}

func newFaults(t *testing.T) *faults {
	t.Helper()
	f := &faults{t: t, cluster: servers.Kafka3(t)}
	f.topic = kit.NewCopiedTopic(t, f.cluster.Brokers, faultPartitions, 3)
	f.traffic = &kit.Traffic{Brokers: f.cluster.Brokers, Topic: f.topic.Name}
	for _, kind := range kafkasource.All {
		g := &faultGroup{kind: kind, name: f.topic.Name + "-" + string(kind), pool: kit.OpenPool(t, servers.Postgres(t)), progress: kit.NewProgress()}
		if _, err := g.pool.Exec(t.Context(), "create table effects (key text not null)"); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			f.member(g)
		}
		kit.Eventually(t, time.Minute, g.name+" uses its protocol", func() bool { return kind.StableMembers(t.Context(), f.cluster.Brokers, g.name) == 2 })
		f.groups = append(f.groups, g)
	}
	return f
}

// member starts a consumer.
func (f *faults) member(g *faultGroup) {
	f.t.Helper()
	log := slog.New(slog.NewTextHandler(f.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("kind", g.kind)
	store, err := inboxpgx.New(g.pool)
	if err != nil {
		f.t.Fatal(err)
	}
	c, err := inbox.New(store, f.topic.Name, keyfunc.JSON("id"), kit.Effect, &inbox.Config{Workers: 2, Logger: log, Hooks: []inbox.Hook{g.progress}})
	if err != nil {
		f.t.Fatal(err)
	}
	opening, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	src, err := g.kind.Open(opening, f.cluster.Brokers, g.name, []string{f.topic.Name}, &kafka.Config{Logger: log})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(f.t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx, src) }()
	g.sources = append(g.sources, src)
	end := sync.OnceValue(func() error {
		stop()
		return <-done
	})
	f.t.Cleanup(func() { _ = end() })
	g.members = append(g.members, end)
}

// inject lets the cluster suffer a fault under load.
func (f *faults) inject(name string, fault func(*testing.T)) {
	f.t.Helper()
	ok := f.t.Run(name, func(t *testing.T) {
		f.traffic.Start(f.t.Context())
		kit.Eventually(t, time.Minute, "the load is worked on", f.passed(time.Now()))
		for _, g := range f.groups {
			g.progress.Longest()
		}
		fault(t)
		n := f.traffic.End(t)
		for _, g := range f.groups {
			kit.Eventually(t, time.Minute, g.name+" has lag 0", func() bool { return f.topic.Lag(g.name) == 0 })
			t.Logf("%s: longest pause %v; so far %d messages, %d writes repeated, outcomes %s", g.kind, g.progress.Longest().Round(time.Millisecond), n, f.traffic.Failed.Load(), g.progress.Counts())
			kit.OnceEach(t, g.pool, n)
			g.reports(t)
		}
	})
	if !ok {
		f.t.FailNow()
	}
}

// passed returns a check whether messages that are made after a time are done, of
// every partition.
func (f *faults) passed(at time.Time) func() bool {
	isBehind := func(g *faultGroup) bool { return !g.progress.Beyond(at, faultPartitions) }
	return func() bool { return !slices.ContainsFunc(f.groups, isBehind) }
}

// resumed waits until messages of every partition are done that were made after
// the end of a fault, and reports how long it took.
func (f *faults) resumed(t *testing.T, end time.Time) {
	t.Helper()
	kit.Eventually(t, time.Minute, "consuming goes on", f.passed(end))
	t.Logf("consuming all partitions again %v after the fault's end", time.Since(end).Round(10*time.Millisecond))
}

// restart starts a broker and waits until it has caught up.
func (f *faults) restart(t *testing.T, id int) {
	t.Helper()
	f.cluster.Start(t, id)
	kit.Eventually(t, time.Minute, "all copies are in sync", func() bool {
		m, err := f.topic.Metadata(f.topic.Name, "__consumer_offsets")
		if err != nil {
			return false
		}
		for _, topic := range m.Topics {
			for _, p := range topic.Partitions {
				if len(p.Isr) != 3 {
					return false
				}
			}
		}
		return len(m.Topics) == 2
	})
}

// leader returns the broker that leads partition 0.
func (f *faults) leader(t *testing.T) int {
	t.Helper()
	return f.leaders(t)[0]
}

// leads returns how many partitions a broker leads.
func (f *faults) leads(t *testing.T, id int) int {
	t.Helper()
	n := 0
	for _, leader := range f.leaders(t) {
		if leader == id {
			n++
		}
	}
	return n
}

// leaders returns the leader of each partition.
func (f *faults) leaders(t *testing.T) map[int]int {
	t.Helper()
	leaders := make(map[int]int)
	kit.Eventually(t, time.Minute, "all partitions have leaders", func() bool {
		m, err := f.topic.Metadata(f.topic.Name)
		if err != nil {
			return false
		}
		clear(leaders)
		for _, p := range m.Topics[0].Partitions {
			if p.Leader.ID > 0 {
				leaders[p.ID] = p.Leader.ID
			}
		}
		return len(leaders) == faultPartitions
	})
	return leaders
}

// coordinator returns the broker that coordinates the group.
func (f *faults) coordinator(t *testing.T) (id int) {
	t.Helper()
	kit.Eventually(t, time.Minute, "the group has a coordinator", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r, err := f.topic.Client.FindCoordinator(ctx, &kafkago.FindCoordinatorRequest{Key: f.groups[0].name, KeyType: kafkago.CoordinatorKeyTypeConsumer})
		if err != nil || r.Error != nil {
			return false
		}
		id = r.Coordinator.NodeID
		return id > 0
	})
	return id
}

// reports checks what the members say of themselves after a fault.
func (g *faultGroup) reports(t *testing.T) {
	t.Helper()
	for i, src := range g.sources {
		kit.Eventually(t, time.Minute, fmt.Sprintf("member %d is healthy: %v", i, src.Health()), func() bool { return src.Health() == nil })
		s := src.Stats()
		t.Logf("member %d: generation %d, %d partitions, %d lost, %d stale acks, %d commit errors, %d fetch errors", i, s.Generation, len(s.Partitions), s.Lost, s.StaleAcks, s.CommitErrors, s.FetchErrors)
		if s.Gaps != 0 || s.Resets != 0 {
			t.Errorf("member %d saw %d gaps, %d resets", i, s.Gaps, s.Resets)
		}
	}
}

// stop ends the members.
func (f *faults) stop() {
	f.t.Helper()
	for _, g := range f.groups {
		for i, stop := range g.members {
			if err := stop(); err != nil {
				f.t.Errorf("%s, member %d: Run = %v", g.kind, i, err)
			}
		}
		f.topic.CheckOffsets(g.name)
	}
}
