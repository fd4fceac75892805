package driver

import "time"

// JobState says how far a job has come. A release may add states.
type JobState string

// The states, in the order in which a job passes them.
const (
	JobTimer   JobState = "timer"   // it waits for its time, and can still be canceled
	JobDue     JobState = "due"     // it waits for a process, or has just begun
	JobRunning JobState = "running" // a process has been running it for a while
	JobParked  JobState = "parked"  // it will get another attempt, or waits behind a failed job of its lane
	JobDead    JobState = "dead"    // it is a dead letter
	JobDone    JobState = "done"    // it has run; only a keyed job is still known then
)

// JobRecord is what an operator sees of a job, in whichever table it is. It has no arguments.
type JobRecord struct {
	// Key has the job's tenant, and its name as the Consumer. MessageKey is in its stored form. A job without a business key has
	// none until it is parked.
	Key
	// TimerID is the id that the program has given to its timer, or empty.
	TimerID   string
	MessageID string
	Cause     Cause
	State     JobState
	// At is when the job is or became due. For a parked or dead job it is the time of the last failure, and for a done one
	// that of its run.
	At time.Time
	// Parked is set in the states JobParked and JobDead. It has no body and no headers.
	Parked *ParkedRecord
	// Row is the id of a timer's row, for TimerFilter.AfterRow.
	Row int64
}

// TimerFilter selects the timers that have not joined the outbox yet. An empty field matches all.
type TimerFilter struct {
	Job, Tenant, ID string
	// AfterTime and AfterRow continue a list. Set them to the At and the Row of its last element.
	AfterTime time.Time
	AfterRow  int64
}
