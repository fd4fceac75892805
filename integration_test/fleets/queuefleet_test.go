package fleets_test

import (
	"net/url"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The backlog is smaller than what one process may hold, so a process that hoards leaves nothing for the others.
func TestQueueFleetSharesABacklog(t *testing.T) {
	t.Parallel()
	onEachQueue(t, func(f *queueFleet) {
		f.setHandlerTime(2 * time.Second)
		first, _ := f.add()
		first.AwaitReady(first.Current.Load())
		f.publish(190)
		for range testenv.Size(1, 3) {
			f.addWorking()
		}
		f.wantExact(2 * time.Minute)
	})
}

func TestQueueFleetRestartsWithinTheDeliveryLimit(t *testing.T) {
	t.Parallel()
	onEachQueue(t, func(f *queueFleet) {
		f.setHandlerTime(500 * time.Millisecond)
		f.publish(190)
		for range fleetDeliveryLimit + 2 {
			f.stop(f.addWorking())
		}
		f.add()
		f.wantExact(2 * time.Minute)
	})
}

// The broker takes the messages back after its heartbeat or visibility timeout, and the database ends the transactions after about 40 s.
func TestQueueFleetWithAFrozenProcess(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachQueue(t, func(f *queueFleet) {
		f.setHandlerTime(time.Second)
		f.publish(190)
		frozen := f.addWorking()
		f.addWorking()
		frozen.Signal(syscall.SIGSTOP)
		f.wantExact(2 * time.Minute)
		frozen.Signal(syscall.SIGCONT)
		f.publish(50)
		f.wantExact(time.Minute)
		f.stop(frozen)
	})
}

// A process without its database keeps only the few messages that it had.
func TestQueueFleetWithAProcessThatLostItsDatabase(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachQueue(t, func(f *queueFleet) {
		f.setHandlerTime(time.Second)
		f.publish(190)
		f.addWorking()
		proxy, database := f.through(f.setup.Database)
		f.setup.Database = database
		f.addWorking()
		proxy.Refuse(true)
		proxy.CutAll()
		f.setHandlerTime(0)
		kit.Eventually(f.T, 2*time.Minute, "the other process handles the rest", func() bool { return f.handled() >= f.sent-2*kit.HeldAtMost })
		proxy.Refuse(false)
		f.wantExact(2 * time.Minute)
	})
}

// The heartbeats of AMQP find a connection that has died silently.
func TestQueueFleetAfterASilentConnectionLoss(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	f := newQueueFleet(t)
	f.useRabbitMQ(servers.RabbitMQ(t), "quorum")
	proxy, address := f.through(f.setup.RabbitMQ[0])
	direct := f.setup.RabbitMQ[0]
	f.setup.RabbitMQ = []string{address}
	f.setHandlerTime(time.Second)
	f.publish(100)
	f.addWorking()
	proxy.BlackHole(true)
	f.setup.RabbitMQ = []string{address, direct}
	f.add()
	f.wantExact(2 * time.Minute)
}

// Addresses are tried in random order, so one of several processes begins with the wrong one.
func TestQueueFleetWithAnAddressOfAnotherBroker(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	f := newQueueFleet(t)
	_, other := servers.OwnRabbitMQ(t)
	f.useRabbitMQ(servers.RabbitMQ(t), "classic")
	retired, err := url.Parse(other.URL)
	if err != nil {
		t.Fatal(err)
	}
	retired.Host = "127.0.0.1:1"
	f.setup.RabbitMQ = append([]string{other.URL, retired.String()}, f.setup.RabbitMQ...)
	f.setHandlerTime(2 * time.Second)
	f.publish(400)
	for range 6 {
		f.addWorking()
	}
	f.wantExact(time.Minute)
}

func TestQueueFleetOutlastsItsRabbitMQNode(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	own, server := servers.OwnRabbitMQ(t)
	var fleets []*queueFleet
	for _, kind := range []string{"classic", "quorum"} {
		f := newQueueFleet(t)
		f.useRabbitMQ(server, kind)
		f.setHandlerTime(time.Second)
		f.publish(1000)
		f.addWorking()
		f.addWorking()
		fleets = append(fleets, f)
	}
	for _, interrupt := range []func(){
		func() { own.Stop(t); own.Start(t) },
		func() { own.Crash(t); own.Start(t) },
		func() {
			own.Freeze(t)
			<-time.After(20 * time.Second) // That is longer than the heartbeat timeout.
			own.Thaw(t)
		},
	} {
		interrupt()
		for _, f := range fleets {
			before := f.handled()
			kit.Eventually(t, time.Minute, "the work resumes", func() bool { return f.handled() > before+kit.HeldAtMost })
		}
	}
	for _, f := range fleets {
		f.wantExact(time.Minute)
		for _, p := range f.processes {
			f.stop(p)
		}
	}
}
