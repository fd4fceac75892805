package kafkaswitch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

// Two members are replaced one by one, and then rolled back. A group keeps its leader until that leaves, so
// the old client leads a mixed group during the deploy, and the new one during the rollback.
func TestDeployAndRollBack(t *testing.T) {
	t.Parallel()
	withRange := kgo.Balancers(kgo.CooperativeStickyBalancer(), kgo.RangeBalancer())
	for name, row := range map[string]struct {
		from, to client
		quick    bool
	}{
		"sarama to kafka":                {plainSarama, kafkaSource, true},
		"franz-go with range to kafka":   {plainFranz(withRange), kafkaSource, false},
		"sarama to kafkafranz":           {plainSarama, franzSource(), false},
		"default franz-go to kafkafranz": {plainFranz(), franzSource(), false},
		"kafka to kafkafranz":            {kafkaSource, franzSource(), true},
		"kafka to KIP-848":               {kafkaSource, franzSource(kgo.ServerSideBalancer()), false},
		"kafkafranz to KIP-848":          {franzSource(), franzSource(kgo.ServerSideBalancer()), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !row.quick {
				testenv.FullOnly(t)
			}
			g := newGroup(t)
			stops := []func(){g.join(row.from), g.join(row.from)}
			for _, next := range []client{row.to, row.from} {
				for i, stop := range stops {
					stops[i] = g.join(next)
					stop()
					g.awaitFlow()
				}
			}
		})
	}
}

func TestRefusalNamesBothCures(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.join(plainFranz())
	source, err := kafka.Open(t.Context(), g.brokers, g.name, []string{g.name}, &kafka.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	defer source.Close(t.Context())
	for _, cure := range []string{"range as a second balancer", "package kafkafranz"} {
		feedtest.Until(t, "Health names "+cure, func() bool { return strings.Contains(fmt.Sprint(source.Health()), cure) })
	}
	g.awaitFlow()
}
