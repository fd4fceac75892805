package sources_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/orders"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The main job: two processes of examples/rabbitmq-orders, each killed with -9 five
// times at random moments. Meanwhile the broker closes all connections twice, and
// is killed with -9 itself. The events are published by amqp-publish.
func TestRabbitOrdersKilled(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	own, server := servers.OwnRabbitMQ(t)
	k := newRabbitKilled(t, server, "quorum", kit.Sized(6_000, 100_000))
	k.run(5, func(kills int) {
		switch kills {
		case 3, 8:
			closeConnectionsOf(k.line, k.user)
		case 6:
			own.Crash(t)
			own.Start(t)
		}
	})
}

// The same in short, without a crash of the broker. A classic queue would lose in a crash what was
// published without confirms.
func TestRabbitConsumersKilled(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, kind := range []string{"quorum", "classic"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			if kind == "classic" {
				testenv.FullOnly(t)
			}
			k := newRabbitKilled(t, servers.RabbitMQ(t), kind, kit.Sized(testenv.Size(1_000, 2_000), 20_000))
			k.run(2, func(kills int) {
				if kills == 2 {
					closeConnectionsOf(k.line, k.user)
				}
			})
		})
	}
}

// rabbitKilled is two processes that book what is in a queue.
type rabbitKilled struct {
	*testing.T
	line    *kit.RabbitLine
	user    string // of the processes
	stream  orders.Stream
	random  *rand.Rand
	bookers *kit.Bookers
}

func newRabbitKilled(t *testing.T, server *servers.RabbitMQServer, kind string, events int) *rabbitKilled {
	t.Helper()
	k := &rabbitKilled{T: t}
	seed := uint64(time.Now().UnixNano())
	k.random = rand.New(rand.NewPCG(seed, 0))
	var err error
	if k.stream, err = orders.Generate(orders.Config{Events: events, Repeats: 0.2, Seed: seed}); err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d, %d events, %d distinct keys", seed, events, k.stream.Distinct)
	database := servers.PostgresDurable(t)
	k.line = kit.NewRabbitQueue(t, server, kind, nil, kit.OpenPool(t, database))
	var address string
	k.user, address = newLogin(k.line)
	k.bookers = kit.NewBookers(t, k.line.Pool, k.stream.Distinct, "examples/rabbitmq-orders",
		"-database", database, "-url", address, "-queue", k.line.Queue, "-consumer", k.line.Queue, "-batch", "10")
	return k
}

// run kills each process some times; after is called after each kill.
func (k *rabbitKilled) run(times int, after func(kills int)) {
	k.Helper()
	start := time.Now()
	amqpPublish(k.line, k.stream)
	k.Logf("published in %v", time.Since(start))
	k.bookers.Start()
	start = time.Now()
	k.bookers.Kill(k.random, times, after)
	defer k.logFailure()
	kit.Eventually(k.T, 3*time.Minute, "the queue is empty after the kills", func() bool {
		messages, unacked := k.line.Depth()
		return k.bookers.Booked() >= k.stream.Distinct && messages == 0 && unacked == 0
	})
	k.Logf("consumed by two processes with %d kills in %v", times*len(k.bookers.Procs), time.Since(start))
	k.bookers.Stop()
	kit.CheckBookings(k.T, k.line.Pool, k.stream.Distinct)
	// With no consumer there is nothing that could be unacked.
	q, err := k.line.Channel().QueueDeclarePassive(k.line.Queue, true, false, false, false, nil)
	if err != nil || q.Messages != 0 || q.Consumers != 0 {
		k.Errorf("the queue at the end: %+v, %v", q, err)
	}
}

// logFailure shows where the messages are when the test has failed.
func (k *rabbitKilled) logFailure() {
	if !k.Failed() {
		return
	}
	messages, unacked := k.line.Depth()
	k.Logf("%d of %d booked, %d parked; the broker reports %d messages, %d of them unacked",
		k.bookers.Booked(), k.stream.Distinct, kit.Count(k.T, k.line.Pool, "select count(*) from inbox_parked"), messages, unacked)
	for i, p := range k.bookers.Procs {
		k.Logf("process %d (exit: %v):\n%s", i, p.State(), p.Tail())
	}
}

// newLogin makes a user who may do everything. The address is the server's with that
// login.
func newLogin(r *kit.RabbitLine) (user, address string) {
	r.Helper()
	const password = "p@ss/word"
	user = servers.Name(r.T)
	r.API(http.MethodPut, "users/"+user, map[string]string{"password": password, "tags": ""}, nil)
	r.Cleanup(func() { r.API(http.MethodDelete, "users/"+user, nil, nil) })
	r.API(http.MethodPut, "permissions/%2F/"+user, map[string]string{"configure": ".*", "write": ".*", "read": ".*"}, nil)
	u, err := url.Parse(r.Server.URL)
	if err != nil {
		r.Fatal(err)
	}
	u.User = url.UserPassword(user, password)
	return user, u.String()
}

// closeConnectionsOf lets the broker close all connections of a user, at least one.
// By user they are known at once; a list of all is some seconds old.
func closeConnectionsOf(r *kit.RabbitLine, user string) {
	r.Helper()
	path := "connections/username/" + user
	kit.Eventually(r.T, time.Minute, "there is a connection", func() bool {
		var all []struct{}
		r.API(http.MethodGet, path, nil, &all)
		return len(all) > 0
	})
	// If a killed process's connection ends during the request, RabbitMQ responds with
	// status 500 and leaves the remaining connections open.
	kit.Eventually(r.T, time.Minute, "the broker closes the connections", func() bool {
		err := r.TryAPI(http.MethodDelete, path, nil, nil)
		if err != nil {
			r.Log(err)
		}
		return err == nil
	})
}

// amqpPublish publishes the bodies with a client that is not ours, and waits for the
// broker to have them: the client does not ask for confirms.
func amqpPublish(r *kit.RabbitLine, s orders.Stream) {
	r.Helper()
	path := testenv.Program(r.T, "amqp-publish")
	var in bytes.Buffer
	for _, l := range s.Lines {
		in.Write(l.Body)
		in.WriteByte('\n')
	}
	// The client takes no slash for the virtual host of that name.
	cmd := exec.CommandContext(r.Context(), path, "--url="+strings.TrimSuffix(r.Server.URL, "/"), "-r", r.Queue, "-p", "-l")
	cmd.Stderr = r.Output()
	stdin, err := cmd.StdinPipe()
	if err := errors.Join(err, cmd.Start()); err != nil {
		r.Fatalf("amqp-publish: %v", err)
	}
	// The client stays connected until the queue has everything: RabbitMQ may drop
	// unconfirmed messages when their channel closes.
	defer func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			r.Errorf("amqp-publish: %v", err)
		}
	}()
	if _, err := in.WriteTo(stdin); err != nil {
		r.Fatalf("amqp-publish: %v", err)
	}
	kit.Eventually(r.T, time.Minute, fmt.Sprintf("the queue has %d messages", len(s.Lines)), func() bool {
		messages, _ := r.Depth()
		return messages == len(s.Lines)
	})
}
