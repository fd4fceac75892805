package inbox

import (
	"fmt"
	"time"
)

// leaseFinding compares the handler's timeout and its slowest run with how long the brokers wait
// for an ack.
func (c *Consumer[Tx]) leaseFinding() (Finding, bool) {
	lends, longest := c.health.lease()
	if lends <= 0 {
		return Finding{}, false
	}
	f := Finding{
		Code: "lease", Severity: SeverityWarning, Setting: "Config.HandlerTimeout",
		Meaning: "The broker redelivers a message that is not acked in time, even while its handler runs. The work is rolled back and starts again, so a handler that is always this slow never finishes. Time in the consumer's queue counts too.",
		Advice:  "Keep HandlerTimeout well below the broker's timeout, or raise that timeout at the broker and in the source. An SQS source can renew its leases (Heartbeat).",
	}
	switch bound := c.cfg.HandlerTimeout; {
	case longest > lends/2:
		f.Value = fmt.Sprintf("a handler took %v, the broker waits for %v", longest.Round(time.Millisecond), lends)
	case bound >= lends:
		f.Value = fmt.Sprintf("%v, the broker waits for %v", bound, lends)
	default:
		return Finding{}, false
	}
	return f, true
}
