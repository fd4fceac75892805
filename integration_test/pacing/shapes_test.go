package pacing_test

import (
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox"
)

// message is the body of a message. It tells the handler what to do.
type message struct {
	ID     int    `json:"id"` // the position in the backlog
	Tenant string `json:"tenant"`
	Group  string `json:"group"` // on a FIFO queue

	Takes time.Duration `json:"takes"`
	// Hangs and Postponed keep a message from finishing until all messages without them have finished.
	Hangs     bool          `json:"hangs"`
	Postponed time.Duration `json:"postponed"`
}

func (m message) isObstacle() bool { return m.Hangs || m.Postponed > 0 }

// shape is a backlog, and the settings of its consumer.
type shape struct {
	name   string
	queues []queueKind
	config inbox.Config
	// obstacles copies of obstacle come first in the backlog.
	obstacles int
	obstacle  message
	// messages is the number of further messages, which take about 5 s. next returns one of them.
	messages int
	next     func(i int) message
	// inCI is the queue on which the shape runs outside the full tier, if any.
	inCI queueKind
}

var (
	allQueues    = []queueKind{classic, quorum, standard, fifo}
	withoutLanes = []queueKind{classic, quorum, standard}
	// Lanes turn pacing off on RabbitMQ.
	withLanes = []queueKind{fifo}
)

var shapes = []shape{
	{
		name: "a hanging tenant", queues: withoutLanes, inCI: classic,
		config:    inbox.Config{WorkersPerTenant: 1},
		obstacles: 100, obstacle: message{Tenant: "hanging", Hangs: true},
		messages: 600, next: func(i int) message { return message{Tenant: name(i % 10), Takes: 20 * time.Millisecond} },
	},
	{
		name: "one tenant after another", queues: withoutLanes,
		config:   inbox.Config{WorkersPerTenant: 1},
		messages: 200, next: func(i int) message { return message{Tenant: name(i / 25), Takes: 100 * time.Millisecond} },
	},
	{
		name: "postponed in memory", queues: withoutLanes, inCI: quorum,
		obstacles: 150, obstacle: message{Postponed: time.Second},
		messages: 400, next: inGroups(50 * time.Millisecond),
	},
	{
		name: "postponed and parked", queues: withoutLanes,
		obstacles: 150, obstacle: message{Postponed: 3 * time.Second},
		messages: 400, next: inGroups(50 * time.Millisecond),
	},
	{
		name: "a hanging lane", queues: withLanes,
		obstacles: 100, obstacle: message{Group: "hanging", Hangs: true},
		messages: 300, next: inGroups(50 * time.Millisecond),
	},
	{
		name: "one lane", queues: withLanes,
		messages: 80, next: inOneGroup(50 * time.Millisecond),
	},
	{
		name: "one lane and one worker", queues: withLanes, inCI: fifo,
		config:   inbox.Config{Workers: 1},
		messages: 30, next: inOneGroup(200 * time.Millisecond),
	},
	{
		name: "one worker", queues: allQueues,
		config:   inbox.Config{Workers: 1},
		messages: 200, next: inGroups(20 * time.Millisecond),
	},
	{
		name: "slow handlers", queues: allQueues,
		messages: 40, next: inGroups(500 * time.Millisecond),
	},
	{
		name: "handlers that turn slow", queues: allQueues, inCI: quorum,
		messages: 900, next: func(i int) message {
			if isSlow := i >= 500 && i < 532; isSlow {
				return inGroups(time.Second)(i)
			}
			return inGroups(20 * time.Millisecond)(i)
		},
	},
}

// distances are the delays that are added to each round trip to the broker.
var distances = []time.Duration{0, 50 * time.Millisecond}

func name(i int) string { return fmt.Sprint("n", i) }

func inGroups(takes time.Duration) func(int) message {
	const groups = 20
	return func(i int) message { return message{Group: name(i % groups), Takes: takes} }
}

func inOneGroup(takes time.Duration) func(int) message {
	return func(int) message { return message{Group: "hot", Takes: takes} }
}

// backlog returns the shape's messages.
func (s shape) backlog() (all []message) {
	for range s.obstacles {
		all = append(all, s.obstacle)
	}
	for i := range s.messages {
		all = append(all, s.next(i))
	}
	for i := range all {
		all[i].ID = i
	}
	return all
}
