package inbox

import (
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/loop/txn"
)

// DefaultPurgeLimit and DefaultPurgeGrace are the defaults of Config.Purge, for other code that
// runs a purge.
const (
	DefaultPurgeLimit = 1000
	DefaultPurgeGrace = 5 * time.Minute
)

// OutsideWindowPolicy sets what happens to a message behind the horizon, whose key may have
// been purged.
type OutsideWindowPolicy int

// The values of OutsideWindowPolicy.
const (
	// OutsideWindowDeadLetter stores the message as a dead letter. It runs if an operator
	// retries it.
	OutsideWindowDeadLetter OutsideWindowPolicy = iota
	// OutsideWindowProcess runs the message as a new one, and sets OutcomeEvent.Behind.
	OutsideWindowProcess
	// OutsideWindowSkip acks the message. It is still logged and counted.
	OutsideWindowSkip
)

// Purge sets how expired keys are deleted. One process at a time deletes the expired keys of
// all consumers in the database.
type Purge struct {
	// Every is the longest interval between two checks for expired keys.
	//
	// Default: 1 minute.
	//
	// Negative means that this process deletes none. Less than 10 ms is an error.
	Every time.Duration

	// Limit is the maximum number of rows that one transaction deletes.
	//
	// Default: 1000.
	//
	// A value that is negative or above 100,000 is an error.
	Limit int

	// Grace is how long the purge waits after a key expires before it records the key in the horizon. It waits as
	// long again before it deletes the key.
	//
	// Default: 5 minutes, or the longest transaction that the Config's timeouts allow if that is more.
	//
	// Grace must be longer than any transaction that writes to the inbox, including the caller's with Store.Claim.
	// A value that is negative or above 20 days is an error.
	Grace time.Duration

	// Pause is the minimum time between two purge transactions. The purge also pauses for as long as its last
	// transaction took, so it uses at most half of one connection's time.
	//
	// Default: 10 ms.
	//
	// Negative means no minimum.
	Pause time.Duration
}

// setDefaults fills in the defaults. The defaults of c must already be filled in.
func (p *Purge) setDefaults(c *Config) {
	p.Every = number(p.Every, defaultPurgeEvery, 0)
	p.Pause = number(p.Pause, defaultPurgePause, 0)
	if p.Limit == 0 {
		p.Limit = DefaultPurgeLimit
	}
	if p.Grace == 0 {
		// The longest that a batch's transaction can be open, and a margin.
		open := c.BatchTime + c.HandlerTimeout
		if c.BatchTime <= 0 {
			open = time.Duration(c.BatchSize) * c.HandlerTimeout
		}
		p.Grace = min(max(DefaultPurgeGrace, open+c.LockTimeout+beginMargin+txn.CommitTimeout+leaseMargin), maxTimeout)
	}
}

// validate checks a Purge that has its defaults.
func (p *Purge) validate() error {
	switch {
	case p.Every > 0 && p.Every < minPoll:
		return configError("Purge.Every", p.Every, "must be at least "+minPoll.String()+", or negative to purge nothing")
	case p.Limit < 1 || p.Limit > maxPurgeLimit:
		return configError("Purge.Limit", p.Limit, "must be from 1 to "+strconv.Itoa(maxPurgeLimit))
	case p.Grace < 0:
		return configError("Purge.Grace", p.Grace, "must not be negative: a purge has to wait for transactions that are open")
	case p.Grace > maxTimeout:
		return configError("Purge.Grace", p.Grace, "must be at most "+maxTimeout.String())
	}
	return nil
}
