package kafka_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
)

// handover is a group in which a second member waits for one of the first one's two partitions.
type handover struct {
	cluster         *kfake.Cluster
	first, second   kafkasource.Source
	moving, staying *broker.Delivery // unsettled; the body is the partition
	events          *spy             // of the first
}

func newHandover(t *testing.T, drainTimeout time.Duration) *handover {
	t.Helper()
	h := &handover{cluster: newFake(t, kfake.SeedTopics(2, "orders")), events: newSpy()}
	produce(t, producer(t, h.cluster), &kgo.Record{Topic: "orders", Value: []byte{0}}, &kgo.Record{Topic: "orders", Partition: 1, Value: []byte{1}})
	cfg := patient(t)
	cfg.DrainTimeout = drainTimeout
	cfg.Hooks = []kafka.Hook{h.events}
	h.first = openSource(t, h.cluster, []string{"orders"}, cfg)
	ds := receive(t, h.first, 2)
	h.second = openSource(t, h.cluster, []string{"orders"}, patient(t))
	eventually(t, "a delivery is recalled", func() bool { return slices.ContainsFunc(ds, (*broker.Delivery).Recalled) })
	i := slices.IndexFunc(ds, (*broker.Delivery).Recalled)
	h.moving = ds[i]
	h.staying = ds[1-i]
	return h
}

// patient is a configuration in which no timeout or interval does what a test waits for.
func patient(t *testing.T) *kafka.Config {
	t.Helper()
	cfg := quick(t)
	cfg.SessionTimeout = time.Minute
	cfg.RebalanceTimeout = 2 * time.Minute
	cfg.CommitInterval = -1
	return cfg
}

func partitionOf(d *broker.Delivery) int32 { return int32(d.Message.Body[0]) }

func onlyMovingPartitionsDrain(t *testing.T) {
	t.Parallel()
	h := newHandover(t, time.Minute)
	produce(t, producer(t, h.cluster),
		&kgo.Record{Topic: "orders", Partition: partitionOf(h.moving), Value: []byte("moves")},
		&kgo.Record{Topic: "orders", Partition: partitionOf(h.staying), Value: []byte("stays")})
	if got := bodies(receive(t, h.first, 1)); got[0] != "stays" {
		t.Errorf("got %q during the drain", got)
	}
	ack(t, h.moving)
	if got := bodies(receive(t, h.second, 1)); got[0] != "moves" {
		t.Errorf("the new owner begins with %q", got)
	}
	if e := await(t, h.events.revoked); len(e.Partitions) != 1 || e.Lost != 0 || e.Err != nil {
		t.Errorf("event is %+v", e)
	}
	if h.staying.Recalled() {
		t.Error("the partition that stays was recalled")
	}
	ack(t, h.staying)
}

func drainTimeoutLosesMovingPartitions(t *testing.T) {
	t.Parallel()
	h := newHandover(t, 50*time.Millisecond)
	if got := receive(t, h.second, 1)[0].Message.ID; got != h.moving.Message.ID {
		t.Errorf("the new owner begins with %s, want %s", got, h.moving.Message.ID)
	}
	if err := h.moving.Ack(t.Context()); !errors.Is(err, broker.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
	ack(t, h.staying)
	if st := h.first.Stats(); st.Lost != 1 || st.StaleAcks != 1 {
		t.Errorf("stats are %+v", st)
	}
}

// The group cannot finish a join while one member drains. Another one must still be able to leave.
func closeDuringAnotherDrain(t *testing.T) {
	t.Parallel()
	h := newHandover(t, time.Minute)
	eventually(t, "the second has joined", func() bool { return h.second.Stats().Joined })
	member := h.second.Stats().Member
	var joining atomic.Bool
	h.cluster.ControlKey(int16(kmsg.JoinGroup), func(req kmsg.Request) (kmsg.Response, error, bool) {
		joining.CompareAndSwap(false, req.(*kmsg.JoinGroupRequest).MemberID == member)
		return nil, nil, false
	})
	third := openSource(t, h.cluster, []string{"orders"}, patient(t))
	eventually(t, "the second joins again", joining.Load)
	must(t, h.second.Close(t.Context()))
	must(t, h.moving.Nack(t.Context(), 0))
	if got := receive(t, third, 1)[0].Message.ID; got != h.moving.Message.ID {
		t.Errorf("the third begins with %s", got)
	}
}

// franz-go reports no lost partitions if it learns of its eviction from a join.
func evictionAtJoin(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	admin := producer(t, c)
	produce(t, admin, numbered("orders", 0, 5)...)
	s := openSource(t, c, []string{"orders"}, patient(t))
	ds := receive(t, s, 5)
	awaitCommitted(t, c, "orders", 0, 0)
	member := s.Stats().Member
	var evicted atomic.Bool
	c.ControlKey(int16(kmsg.Heartbeat), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		res := req.ResponseKind().(*kmsg.HeartbeatResponse)
		if evicted.Load() {
			res.ErrorCode = kerr.RebalanceInProgress.Code
		}
		return res, nil, req.(*kmsg.HeartbeatRequest).MemberID == member
	})
	_, err := (&kmsg.LeaveGroupRequest{Group: "billing", Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}}}).RequestWith(t.Context(), admin)
	must(t, err)
	commitOffset(t, c, 4) // as another owner would
	ack(t, ds[0])
	evicted.Store(true)
	if got := receive(t, s, 1)[0].Message.Position.Offset; got != 4 {
		t.Errorf("continues at %d, want the group's offset, 4", got)
	}
	if err := ds[1].Ack(t.Context()); !errors.Is(err, broker.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
}

func staticMember(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	produce(t, producer(t, c), numbered("orders", 0, 2)...)
	for _, want := range []string{"0", "1"} {
		s := openSource(t, c, []string{"orders"}, patient(t), kgo.InstanceID("pod-0"))
		ds := receive(t, s, 1)
		ack(t, ds...)
		must(t, s.Close(t.Context()))
		if members := len(c.GroupInfo("billing").Members); bodies(ds)[0] != want || members != 1 {
			t.Errorf("got %q and %d members after Close, want %q and 1", bodies(ds), members, want)
		}
	}
}

// A topic that is newer than the source is read from its start, even with StartLatest.
func patterns(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders-eu", "refunds"))
	p := producer(t, c)
	produce(t, p, &kgo.Record{Topic: "orders-eu"})
	cfg := quick(t)
	cfg.Start = kafka.StartLatest
	s := openSource(t, c, []string{"^orders-"}, cfg, kgo.ConsumeRegex())
	awaitCommitted(t, c, "orders-eu", 0, 1)
	must(t, c.CreateTopic("orders-us", 1, nil))
	produce(t, p, &kgo.Record{Topic: "refunds"}, &kgo.Record{Topic: "orders-us"})
	ack(t, receive(t, s, 1)...)
	awaitCommitted(t, c, "orders-us", 0, 1)
	if got := s.Describe(t.Context()).Endpoints; !slices.Equal(got, []string{"kafka:orders-eu", "kafka:orders-us"}) {
		t.Errorf("endpoints are %q", got)
	}
}

func deletedMatchHasNoRetention(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders-eu"))
	must(t, c.CreateTopic("orders-us", 1, map[string]string{"retention.ms": "3600000"}))
	cfg := quick(t)
	cfg.OnReset = kafka.ResetRestart
	s := openSource(t, c, []string{"^orders-"}, cfg, kgo.ConsumeRegex())
	awaitCommitted(t, c, "orders-eu", 0, 0)
	awaitCommitted(t, c, "orders-us", 0, 0)
	must(t, c.DeleteTopic("orders-eu"))
	eventually(t, "Keeps is that of the remaining topic", func() bool {
		keeps, err := s.Keeps(t.Context())
		return err == nil && keeps == time.Hour
	})
}

// Kafka refuses a static member's leave without the instance id. The fake is made to do the same.
func closeReleasesInstanceID(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	var released atomic.Bool
	c.ControlKey(int16(kmsg.ConsumerGroupHeartbeat), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		beat := req.(*kmsg.ConsumerGroupHeartbeatRequest)
		leaves := beat.MemberEpoch == -2
		released.CompareAndSwap(false, leaves && beat.InstanceID != nil)
		res := req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
		res.ErrorCode = kerr.InvalidRequest.Code
		return res, nil, leaves && beat.InstanceID == nil
	})
	s := openSource(t, c, []string{"orders"}, patient(t), kgo.ServerSideBalancer(), kgo.InstanceID("pod-0"))
	awaitCommitted(t, c, "orders", 0, 0)
	must(t, s.Close(t.Context()))
	if !released.Load() {
		t.Error("Close has not released the instance id")
	}
}

// With patterns the client joins by itself. Here it reads its offsets before Open has seen the topics.
func joinDuringOpenStartsAtLatest(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	produce(t, producer(t, c), numbered("orders", 0, 3)...)
	var fetched, resumed atomic.Bool
	c.ControlKey(int16(kmsg.OffsetFetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		fetched.Store(true)
		return nil, nil, false
	})
	c.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		query := req.(*kmsg.MetadataRequest)
		resumed.CompareAndSwap(false, fetched.Load() && len(query.Topics) > 0)
		fromOpen := query.Topics == nil && !query.AllowAutoTopicCreation
		return nil, errors.New("the connection is lost"), fromOpen && !resumed.Load()
	})
	cfg := patient(t)
	cfg.Start = kafka.StartLatest
	marksClientQueries := kgo.AllowAutoTopicCreation()
	openSource(t, c, []string{"^orders"}, cfg, kgo.ConsumeRegex(), marksClientQueries)
	eventually(t, "the start is committed", func() bool { return committed(c, "orders", 0) >= 0 })
	if got := committed(c, "orders", 0); got != 3 {
		t.Errorf("starts at %d, want 3", got)
	}
}

// Without KIP-848 the client falls back to the classic protocol, in which a static member does not leave.
func slowStaticCloseWithoutKIP848(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"), kfake.MaxVersions(kversion.V3_4_0()))
	s := openSource(t, c, []string{"orders"}, patient(t), kgo.ServerSideBalancer(), kgo.InstanceID("pod-0"))
	awaitCommitted(t, c, "orders", 0, 0)
	var joining atomic.Bool
	c.ControlKey(int16(kmsg.JoinGroup), func(kmsg.Request) (kmsg.Response, error, bool) {
		joining.Store(true)
		return nil, nil, true // never answered
	})
	c.ControlKey(int16(kmsg.Heartbeat), func(req kmsg.Request) (kmsg.Response, error, bool) {
		res := req.ResponseKind().(*kmsg.HeartbeatResponse)
		res.ErrorCode = kerr.RebalanceInProgress.Code
		return res, nil, true
	})
	eventually(t, "the member joins again", joining.Load)
	must(t, s.Close(t.Context()))
}
