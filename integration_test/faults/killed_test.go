package faults_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/orders"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The main job: two processes of examples/kafka-orders, each killed with -9 at
// least five times at random moments, then everything once more from the
// earliest offset. The events are produced by kcat.
func TestKafkaOrdersKilled(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	seed := uint64(time.Now().UnixNano())
	r := rand.New(rand.NewPCG(seed, 0))
	stream, err := orders.Generate(orders.Config{Events: kit.Sized(testenv.Size(1_500, 10_000), 100_000), Repeats: 0.2, Seed: seed})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d, %d events, %d distinct keys", seed, len(stream.Lines), stream.Distinct)
	url := servers.PostgresDurable(t)
	tp := kit.NewTopic(t, servers.Kafka(t), 8)
	pool := kit.OpenPool(t, url)
	start := time.Now()
	tp.Kcat(stream)
	t.Logf("produced in %v", time.Since(start))

	group := tp.Name
	b := kit.NewBookers(t, pool, stream.Distinct, "examples/kafka-orders",
		"-database", url, "-brokers", tp.Brokers[0], "-topic", tp.Name, "-group", group, "-session-timeout", kit.KilledSession.String(), "-batch", "10")
	b.Start()
	start = time.Now()
	const kills = 5
	b.Kill(r, kills, nil)
	kit.Eventually(t, 3*time.Minute, "lag 0 after the kills", func() bool { return b.Booked() >= stream.Distinct && tp.Lag(group) == 0 })
	t.Logf("consumed by two processes with %d kills in %v", kills*len(b.Procs), time.Since(start))
	kit.CheckBookings(t, pool, stream.Distinct)

	b.Stop()
	tp.Rewind(group)
	start = time.Now()
	b.Start()
	kit.Eventually(t, 3*time.Minute, "lag 0 after the replay", func() bool { return tp.Lag(group) == 0 })
	t.Logf("replayed from the earliest offset in %v", time.Since(start))
	kit.CheckBookings(t, pool, stream.Distinct)
	b.Stop()
}
