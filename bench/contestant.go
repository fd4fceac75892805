package bench

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
)

// workers is how many transactions each contestant has open at once.
const workers = 8

// consumerName is the consumer under which every contestant keeps its keys.
const consumerName = "billing"

// chain is a contestant, that is, one of the compared implementations. It makes one or more
// passes over the topic on the same tables, which are empty before the first. A second pass
// therefore gets duplicates only.
type chain struct {
	keys   string // its table of keys
	passes []pass
	// again is how often the contestant is rerun if its effects are wrong. Third-party
	// readers redeliver messages when their group rebalances, which a busy machine can cause.
	// ackafter's contestants are never rerun.
	again int

	handler handler
	server  string // a broker other than Kafka
}

// pass reads the topic once, as a new consumer group.
type pass struct {
	name     string // for -only
	title    string // for the table
	baseline string // the name of the pass that it is compared with
	raw      string // the name of the pass with the same SQL without the framework; "": none
	consume  func(ctx context.Context, j *job) error
}

// job holds the source and the database of a pass.
type job struct {
	topic *topic
	group string
	pool  *pgxpool.Pool
	meter *meter

	handler handler
	servers addresses
	queue   queue // nil: the topic is consumed
	franz   bool  // the Kafka source is that of package kafkafranz

	// begin is called once by the consumer when it is ready for messages. It may be nil.
	begin func()
}

// start signals that the consumer is ready for messages.
func (j *job) start() {
	if j.begin != nil {
		j.begin()
	}
}

// chains are all contestants, in the order of the table.
func chains() []chain {
	all := []chain{
		{keys: "processed_messages", again: 2, passes: []pass{
			{name: "loop", title: "hand-written loop, 8 readers", baseline: "loop", consume: consumeByHand},
			{name: "loop-replay", title: "replay: hand-written loop", baseline: "loop-replay", consume: consumeByHand},
		}},
		{keys: "processed_messages", again: 2, passes: []pass{
			{name: "watermill", title: "watermill-kafka, same handler", baseline: "loop", consume: consumeWatermill},
		}},
		{keys: "inbox", again: 2, passes: []pass{
			{name: "raw-single", title: "raw SQL, single", baseline: "loop", consume: consumeRaw},
		}},
		{keys: "inbox", passes: []pass{
			{name: "single", title: "ackafter, default", baseline: "loop", raw: "raw-single", consume: consumeSingly(0)},
			{name: "single-replay", title: "replay: ackafter, default", baseline: "loop-replay", consume: consumeSingly(0)},
		}},
		{keys: "inbox", passes: []pass{
			{name: "batch", title: "ackafter, BatchSize 50", baseline: "loop", consume: consumeSingly(defaultBatchSize)},
			{name: "batch-replay", title: "replay: ackafter, BatchSize 50", baseline: "loop-replay", consume: consumeSingly(defaultBatchSize)},
		}},
		{keys: "inbox", passes: []pass{
			{name: "bulk", title: "ackafter bulk, default size", baseline: "loop", consume: consumeInBulk(0, bookAll)},
		}},
		{keys: "inbox", passes: []pass{
			{name: "bulk500", title: "ackafter bulk, size 500", baseline: "loop", consume: consumeInBulk(500, bookAll)},
		}},
		{keys: "inbox", passes: []pass{
			{name: "bulk-queued", title: "ackafter bulk, one pgx.Batch", baseline: "loop", consume: consumeInBulk(0, bookQueued)},
		}},
		{keys: "inbox", passes: []pass{
			{name: "franz-single", title: "kafkafranz, default", baseline: "single", consume: onFranz(consumeSingly(0))},
		}},
		{keys: "inbox", passes: []pass{
			{name: "franz-bulk", title: "kafkafranz, bulk", baseline: "bulk", consume: onFranz(consumeInBulk(0, bookAll))},
		}},
	}
	for _, h := range handlers() {
		all = append(all, versus(h.name, chain{handler: h}, consumeByHand, consumeSingly(0), consumeSingly(defaultBatchSize))...)
	}
	onRabbit, onSQS := chain{server: onRabbitMQ, handler: handler{fewer: 4}}, chain{server: onSQS, handler: handler{fewer: 8}}
	return slices.Concat(all,
		versus("sql", chain{handler: handler{fewer: 2}}, consumeSQLByHand, consumeSQL(0), consumeSQL(defaultBatchSize)),
		versus("rabbitmq", onRabbit, onQueue(newRabbitQueue, consumeQueueByHand), onQueue(newRabbitQueue, consumeSingly(0))),
		versus("sqs", onSQS, onQueue(newSQSQueue, consumeQueueByHand), onQueue(newSQSQueue, consumeSingly(0))))
}

// versus returns a group of contestants like c with a baseline of its own: the hand-written
// loop, ackafter with its defaults and, if given, ackafter with batches.
func versus(group string, c chain, consumers ...func(context.Context, *job) error) []chain {
	kinds := []struct {
		name, title, keys string
		again             int
	}{
		{"loop", "hand-written loop", "processed_messages", 2},
		{"single", "default", "inbox", 0},
		{"batch", "BatchSize 50", "inbox", 0},
	}
	var all []chain
	for i, consume := range consumers {
		k := kinds[i]
		c.keys, c.again = k.keys, k.again
		c.passes = []pass{{name: group + "-" + k.name, title: group + ": " + k.title, baseline: group + "-loop", consume: consume}}
		all = append(all, c)
	}
	return all
}

// findPass returns the pass of a name and its chain.
func findPass(cs []chain, name string) (chain, pass, bool) {
	for _, c := range cs {
		for _, p := range c.passes {
			if p.name == name {
				return c, p, true
			}
		}
	}
	return chain{}, pass{}, false
}

// passNames returns the names of all passes.
func passNames(cs []chain) []string {
	var names []string
	for _, c := range cs {
		for _, p := range c.passes {
			names = append(names, p.name)
		}
	}
	return names
}

// choose keeps the requested passes, and the earlier passes that they depend on.
func choose(cs []chain, only []string) []chain {
	if len(only) == 0 {
		return cs
	}
	var chosen []chain
	for _, c := range cs {
		last := -1
		for i, p := range c.passes {
			if slices.Contains(only, p.name) {
				last = i
			}
		}
		if last >= 0 {
			c.passes = c.passes[:last+1]
			chosen = append(chosen, c)
		}
	}
	return chosen
}

// The values of chain.server.
const (
	onRabbitMQ = "rabbitmq"
	onSQS      = "sqs"
)
