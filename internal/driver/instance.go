package driver

import (
	"context"
	"time"
)

// InstanceTimeout is how long an Instance counts as live after its last heartbeat.
const InstanceTimeout = 30 * time.Second

// InstanceRecorder stores the heartbeats in which running consumers and relays report their state. Its methods may be
// called concurrently.
type InstanceRecorder interface {
	// SaveInstances stores a heartbeat of each instance in one transaction. Each replaces the stored heartbeat with the
	// same Consumer, Destination and ID. The store sets Started and Beat itself.
	//
	// With sweep, it also deletes old rows: instances with the same consumer or destination that have stopped or have
	// had no heartbeat for an hour, instances of any name that have had no heartbeat for 30 days, and the expired
	// actions of operators.
	SaveInstances(ctx context.Context, instances []Instance, sweep bool) error

	// Instances returns the instances of a consumer, or with an empty name all, including relays. They are ordered
	// by consumer, destination and start.
	Instances(ctx context.Context, consumer string) ([]Instance, error)
}

// NoSweep is the argument of [InstanceRecorder.SaveInstances] with which it deletes no old rows.
const NoSweep = false

// Instance is the last heartbeat of one Run of a consumer, or of one relay for one destination. A store returns its
// times by the database's clock.
type Instance struct {
	// Consumer or Destination names what the instance serves. The other field is empty.
	Consumer, Destination string
	// ID is unique among all Runs, and Worker names the process.
	ID, Worker string

	// Started and Beat are its first and last heartbeat. Stopped reports that Run ended at Beat. Live means that
	// it has not stopped, and that Beat is within InstanceTimeout. The store sets Live.
	Started, Beat time.Time
	Stopped, Live bool

	// Endpoints and Group are those of broker.Description, for a consumer's source or a destination's publisher.
	Endpoints []string
	Group     string

	// State, Since, Reason and Error are the fields of its WorkStatus. After a stop, State is Down if Run returned an
	// error, and otherwise the last state before the stop. Eraser.Erase clears Error.
	State         WorkState
	Since         time.Time
	Reason, Error string
	// Pause says whether the instance has seen and obeyed an operator's pause.
	Pause PauseReport

	// The other fields are set only for a consumer.

	// Module is the main module of its program, or empty if that is unknown.
	Module string
	// Lag is that of broker.Description. InFlight counts the messages that the instance holds.
	Lag      int64
	InFlight int
	// CaughtUp says how far the instance has caught up: every message that its source had received by this time is
	// handled. Zero: unknown.
	CaughtUp time.Time
	// ReadingSince is set only for a source that reports no lag. It is the time since which the instance has read that
	// source without an interruption.
	ReadingSince time.Time
	// Running lists up to 20 handlers of its process, oldest first.
	Running []RunningKey
	// Settings lists which of the fields Tenant, Fingerprint, EventTime and Filter are set in its inbox.Config. After a
	// change of the key function it also has "Key=" and "PreviousKey=", or "ReplacesKey=", each followed by a key
	// definition. "NoPoll" says that the instance runs no parked messages.
	Settings []string
	// Intake is an encoded intake.Report, which tells a replay how the instance orders messages. A store keeps it as
	// opaque text.
	Intake string
}

// RunningKey is a key whose handler was running at a heartbeat.
type RunningKey struct {
	// MessageKey is in its stored form, in which a long key is shortened.
	Tenant, MessageKey string
	Since              time.Time
}

// PauseReport is what an instance knows of an operator's pause. The values are stored.
type PauseReport string

// The values of PauseReport.
const (
	PauseUnseen PauseReport = "unseen" // it has read no pause
	PauseObeyed PauseReport = "obeyed" // it has paused
)

// WorkStatus is a state with its start and its cause. The zero value means unknown.
type WorkStatus struct {
	State WorkState
	Since time.Time
	// Reason explains the state to a person, and may be empty. It holds no keys and no errors.
	Reason string
	// Error is up to 500 bytes of the error that has caused the state, or empty. It may hold personal data.
	Error string
}

// WorkState says whether a consumer or a relay gets work done. The values are stored and do not change between releases.
type WorkState string

// The states, in whose comments "it" is the consumer or the relay. A release may add others.
const (
	// Idle: it holds no message, its source reports no lag, and it has finished none for 10 s.
	Idle WorkState = "idle"
	// Working: it keeps up.
	Working WorkState = "working"
	// Lagging: it makes progress, but has had an unfinished message for 15 s, or two heartbeats in a row found a lag of
	// 1,000. A smaller lag counts too, if it lasts while no message finishes, and so does a message that has been postponed for ten minutes.
	Lagging WorkState = "lagging"
	// Stuck: a handler has passed its timeout, or it has messages and none has succeeded for 15 s. That limit is raised
	// to at least twice the duration of its slowest successful handler, and twice the interval of its rate limit. The
	// time for which a handler has run within its timeout is added.
	Stuck WorkState = "stuck"
	// Paused: see Pause.
	Paused WorkState = "paused"
	// Failing: three new messages, or ten of any age, have failed since the last success, the first at least 15 s
	// ago. It ends with a success, when those messages are discarded or handled elsewhere, or 15 minutes after the
	// last failure.
	Failing WorkState = "failing"
	// Disconnected: its source or publisher has failed for 45 s, or its database for 15 s.
	Disconnected WorkState = "disconnected"
	// Down: no instance runs, and the last one has lost its heartbeat or ended with an error.
	Down WorkState = "down"
	// Stopped: no instance runs, and the last one stopped cleanly.
	Stopped WorkState = "stopped"
	// Retired: an operator has retired the consumer's name, and it has not run since.
	Retired WorkState = "retired"
)
