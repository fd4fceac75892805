package inbox

import "time"

// Retry sets the number of attempts and the delays between them. The same schedule applies
// whether a message waits in memory or is parked. No transaction is open during a delay.
type Retry struct {
	// MaxAttempts is the number of failed attempts after which a message becomes a dead letter. Pauses, Postpone,
	// deadlocks and shutdowns do not use attempts.
	//
	// Default: 15.
	//
	// With the default backoff, the last attempt comes at most 34 minutes after the first, and 17 minutes on
	// average. Negative means no limit.
	MaxAttempts int

	// MaxCrashes is how often the process may die while a message is isolated, before that message becomes a dead
	// letter (ReasonProcessDied).
	//
	// Default: 3.
	//
	// A message is isolated after the process has died twice with it in progress. It then runs alone for its first two
	// seconds, which delays the process's other messages by at most four. After a third crash, isolated messages also
	// run one at a time. So a message that always kills the process does so MaxCrashes + 2 times, and in a backlog
	// sometimes more often. Every unclean exit counts, including kill -9 and running out of memory.
	//
	// Negative means no limit.
	MaxCrashes int

	// Backoff is the delay before the second attempt. It doubles with each further attempt. The actual delay is
	// random between zero and that value (full jitter).
	//
	// Default: 200 ms.
	//
	// Negative means no delay.
	Backoff time.Duration

	// MaxBackoff limits the delay between attempts.
	//
	// Default: 10 minutes, or Backoff if that is more.
	//
	// A value that is negative or below Backoff is an error.
	MaxBackoff time.Duration

	// Classify maps a handler's error to the error that the consumer acts on, usually err wrapped in Permanent,
	// RetryAfter, Postpone or Outage.
	//
	// Default: nil, which leaves all errors unchanged.
	//
	// Returning nil or a Skip leaves err unchanged, so a failure cannot become a success. A panic in Classify is
	// logged and counts as nil.
	//
	// The consumer calls it for every failed attempt, including a panic (*PanicError) and a timeout
	// (ErrHandlerTimeout). It does not call it for infrastructure failures, or for errors already marked by one of
	// those four. Classify is called concurrently and must not block.
	//
	// A pipeline undoes its steps after an error that Classify makes permanent. If it can no longer undo them, as when
	// its handler ignores the timeout, the message is retried. If the error comes from a call whose outcome is unknown,
	// even a Keyed call, the run stops for an operator instead, because a rule for all errors does not prove that the
	// call had no effect.
	Classify func(err error) error
}
