package intake

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"github.com/ackafter/ackafter/broker"
)

// samplesPerReport is how many deliveries a Verifier looks at between two heartbeats.
const samplesPerReport = 4

// Verifier notices a wrapper that forwards an adapter's rule, but gives its deliveries other lanes. Its zero value is
// ready, and its methods may be called concurrently.
type Verifier struct {
	mu        sync.Mutex
	reported  bool
	rule      Lanes
	endpoints []string
	early     []sample // from before the first report
	sampled   int
	refuted   bool
}

type sample struct {
	message *broker.Message
	lane    string
}

// Refutes looks at a delivery that no handler has yet. It reports true if that is the first to contradict the reported rule.
func (v *Verifier) Refutes(d *broker.Delivery) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.refuted || v.sampled == samplesPerReport {
		return false
	}
	v.sampled++
	m := d.Message
	if v.reported {
		v.refuted = v.contradicts(sample{m, d.Lane})
		return v.refuted
	}
	v.early = append(v.early, sample{&broker.Message{Source: m.Source, Key: bytes.Clone(m.Key), Headers: slices.Clone(m.Headers)}, d.Lane})
	return false
}

// Report returns the rule to report: the source's, or Unknown if a delivery has contradicted it.
func (v *Verifier) Report(rule Lanes, endpoints []string) Lanes {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.reported = true
	v.rule = rule
	v.endpoints = endpoints
	v.refuted = v.refuted || slices.ContainsFunc(v.early, v.contradicts)
	v.early = nil
	v.sampled = 0
	if v.refuted {
		return Unknown
	}
	return rule
}

func (v *Verifier) contradicts(s sample) bool {
	if v.rule == Unknown || s.lane == "" { // A message without a lane needs no protection.
		return false
	}
	endpoints := v.endpoints
	if partition := strings.LastIndexByte(s.message.Source, '/'); partition > 0 { // A pattern may have matched a new topic.
		endpoints = append(slices.Clip(endpoints), s.message.Source[:partition])
	}
	return !slices.ContainsFunc(endpoints, func(endpoint string) bool {
		lane, _ := v.rule.Of(endpoint, s.message)
		return lane == s.lane
	})
}
