package inboxadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/intake"
)

// ErrUnknownLane is wrapped by the error of a Replay that cannot keep a message from running beside live messages
// of its lane. See ReplayRequest.Lane and Unordered.
var ErrUnknownLane = errors.New("a replayed message could run beside a live one of its lane")

// runningConsumer sums up the reports of a consumer's live instances.
type runningConsumer struct {
	live                      int
	olderRelease              string // the worker of an instance that reports no intake
	sources                   []reportedSource
	longest                   time.Duration
	polls, paused, deadBlocks bool
	unordered, leases         bool
}

type reportedSource struct {
	endpoint string // empty if the source has no name
	lanes    intake.Lanes
}

func (a *Admin) runningConsumer(ctx context.Context, name string) (*runningConsumer, error) {
	instances, err := a.Instances(ctx, name)
	c := new(runningConsumer)
	for n := range instances {
		if instances[n].Live {
			c.add(&instances[n])
		}
	}
	return c, err
}

func (c *runningConsumer) add(i *driver.Instance) {
	c.live++
	report, ok := intake.Decode(i.Intake)
	if !ok {
		c.olderRelease = cmp.Or(i.Worker, i.ID)
		return
	}
	c.longest = max(c.longest, report.Longest)
	c.polls = c.polls || report.Polls
	c.paused = c.paused || i.Pause == driver.PauseObeyed
	c.deadBlocks = c.deadBlocks || report.DeadBlocks
	c.unordered = c.unordered || report.Unordered
	c.leases = c.leases || report.Leases
	endpoints := i.Endpoints
	if len(endpoints) == 0 {
		endpoints = []string{""}
	}
	for _, endpoint := range endpoints {
		if s := (reportedSource{endpoint, report.Lanes}); !slices.Contains(c.sources, s) {
			c.sources = append(c.sources, s)
		}
	}
}

var errNotRunning = errors.New("no instance of the consumer runs: start one, with Run or RunParked")

// refusal returns why the consumer cannot take a replay now, or nil.
func (c *runningConsumer) refusal() error {
	switch {
	case c.live == 0:
		return errNotRunning
	case c.olderRelease != "":
		return fmt.Errorf("the instance on %q runs a release before 0.6.0, which does not report its lanes: upgrade it", c.olderRelease)
	case !c.polls:
		return errors.New("no instance of the consumer runs parked messages: Parking.Poll turns that off")
	case c.paused:
		return errors.New("an operator has paused the consumer: resume it")
	}
	return nil
}

// withLanes returns the sources that may order messages.
func (c *runningConsumer) withLanes() []reportedSource {
	return slices.DeleteFunc(slices.Clone(c.sources), func(s reportedSource) bool { return s.lanes == intake.NoLanes })
}

// laneOf returns the lane that m has or would have at the consumer's source. own is ReplayRequest.Lane.
func (c *runningConsumer) laneOf(m *broker.Message, own func(*broker.Message) (string, error)) (lane string, err error) {
	sources := slices.DeleteFunc(slices.Clone(c.sources), func(s reportedSource) bool { return s.endpoint == "" || !intake.Reads(s.endpoint, m) })
	if len(sources) == 0 {
		sources = c.withLanes()
	}
	for i, s := range sources {
		next, err := s.lanes.Of(s.endpoint, m)
		if s.lanes == intake.Unknown && own != nil {
			next, err = own(m)
			next = intake.Named(s.endpoint, next)
		}
		switch {
		case err != nil:
			return "", err
		case i > 0 && next != lane:
			return "", errors.New("the consumer's sources or instances would put the message into different lanes")
		}
		lane = next
	}
	if lane != "" && c.unordered {
		return "", errors.New("the consumer sets Parking.Unordered, so live messages do not wait for stored ones")
	}
	return lane, nil
}
