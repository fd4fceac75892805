package faults_test

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/orders"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// A member is frozen in the middle of its transactions, for longer than the
// group waits for it, as by a pause of its machine. The other one takes over all
// partitions and goes on past the keys that the frozen one still holds. When it
// wakes up it finishes what it had begun, for a generation that is over, and
// joins again. Every key has one effect, in order.
func TestFrozenMember(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	seed := uint64(time.Now().UnixNano())
	stream, err := orders.Generate(orders.Config{Events: kit.Sized(6_000, 20_000), Repeats: 0.2, Seed: seed})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d, %d messages, %d distinct keys", seed, len(stream.Lines), stream.Distinct)
	s := newStorm(t, stream)
	frozen, other := s.join(), s.join()
	shared := func(m *stormMember) bool {
		return slices.ContainsFunc(m.events(), func(e stormEvent) bool {
			return e.Msg == "assigned" && e.Partitions == stormPartitions/2
		})
	}
	kit.Eventually(t, time.Minute, "both have partitions", func() bool { return shared(frozen) && shared(other) })
	third := len(stream.Lines) / 3
	s.send(stream.Lines[:third], stormBeat/2)
	kit.Eventually(t, time.Minute, "both work", func() bool { return kit.Count(t, s.pool, "select count(distinct worker) from effects") == 2 })

	s.catchInHandler([]*stormMember{frozen}, stream.Lines[third:2*third], func(m *stormMember) { m.Signal(syscall.SIGSTOP) })
	handled := func() int { return kit.Count(t, s.pool, "select count(*) from effects where worker = $1", other.name) }
	generation := func(m *stormMember) (last stormEvent) {
		for _, e := range m.events() {
			if e.Msg == "assigned" {
				last = e
			}
		}
		return last
	}
	kit.Eventually(t, time.Minute, "the other one has all partitions", func() bool { return generation(other).Partitions == stormPartitions })
	over, before := generation(other).Generation, handled()
	s.send(stream.Lines[2*third:], 0)
	kit.Eventually(t, time.Minute, "the other one goes on", func() bool { return handled() >= before+100 })
	frozen.Signal(syscall.SIGCONT)
	kit.Eventually(t, time.Minute, "it is in the group again", func() bool { return generation(frozen).Generation > over })
	if err := s.closeProducer(); err != nil {
		t.Fatal(err)
	}
	kit.Eventually(t, 2*time.Minute, "lag 0", func() bool { return s.lag() == 0 })
	s.stop(frozen)
	s.stop(other)
	s.leaving.Wait()
	s.tp.CheckOffsets(s.tp.Name)
	s.checkEffects(stream)
	t.Logf("%d stale acks, %d failed commits, %d effects by the frozen member",
		len(s.events("stale ack")), len(s.events("commit error")), kit.Count(t, s.pool, "select count(*) from effects where worker = $1", frozen.name))
}
