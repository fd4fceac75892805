package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/looplink"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/keyfunc"
)

// definition is the fixed description of a consumer: the arguments of New, validated and with their defaults. The
// consumer's components embed it. It never changes after New.
type definition struct {
	name    string
	key     keyfunc.Func
	cfg     *Config // with its defaults
	given   givenSettings
	store   driver.Tables
	begin   txn.Beginner // calls Store.Begin through package txn, which alone commits and acks
	handler BulkHandler[any]
	bulk    bool             // the handler takes several messages at once
	leases  bool             // the store leases each key, as a pipeline does
	harness looplink.Harness // nil outside of package apptest
	// job describes a keyed job of App.Job. It is zero for any other consumer.
	job driver.JobKey
}

func (def *definition) isKeyedJob() bool { return def.job.Tenancy != "" }

// define checks the arguments of New, and fills in the remaining fields.
func (def *definition) define(cfg *Config) error {
	if primitives.IsNil(def.store) {
		return errors.New("inbox: store: must not be nil")
	}
	if err := driver.CheckConsumer(def.name); err != nil {
		return err
	}
	if job, isJob := def.key.(driver.JobKey); isJob {
		def.key, def.job = job.Func, job
	}
	if primitives.IsNil(def.key) {
		return errors.New("inbox: key function: must not be nil")
	}
	if err := keyfunc.Validate(def.key); err != nil {
		return fmt.Errorf("inbox: key function: %w", err)
	}
	poolSize := def.store.PoolSize()
	batchSize := 1
	if def.bulk || def.store.SingleWriter() {
		batchSize = defaultBatchSize
	}
	def.cfg = cfg.withDefaults(poolSize, batchSize)
	if err := def.cfg.validate(poolSize); err != nil {
		return err
	}
	def.given = givenIn(cfg, def.cfg)
	def.harness = harnessAmong(def.cfg.Hooks)
	return checkPreviousKey(def.cfg.PreviousKey, def.key)
}

// givenSettings holds what depends on whether the user has set a field of Config, or has left it to its default.
type givenSettings struct {
	workers    int  // Config.Workers, or 0
	mayPace    bool // Config.MaxInFlight is unset, so Run may take only what it can start soon
	lookupSize int  // how many duplicates may share a transaction
}

// givenIn compares the user's Config, which may be nil, with the copy that has the defaults filled in.
func givenIn(given, withDefaults *Config) givenSettings {
	given = cmp.Or(given, new(Config))
	s := givenSettings{workers: given.Workers, mayPace: given.MaxInFlight == 0, lookupSize: withDefaults.BatchSize}
	if given.BatchSize == 0 {
		s.lookupSize = defaultLookupSize
	}
	return s
}

// harnessAmong returns the hook by which package apptest controls the consumer, or nil.
func harnessAmong(hooks []Hook) looplink.Harness {
	for _, hook := range hooks {
		if h, ok := hook.(looplink.Harness); ok {
			return h
		}
	}
	return nil
}

// order returns the settings that keep the messages of a lane in order, in the form that the store takes. With Keep, a
// message that waits for a retry blocks the later ones of its lane. With BlockedByDead, a dead letter does too.
func (def *definition) order() driver.Order {
	p := &def.cfg.Parking
	if p.Unordered {
		return driver.Order{}
	}
	return driver.Order{Keep: true, BlockedByDead: p.OnDead == DeadBlock, MaxWaiting: p.MaxWaiting, MaxWaitingBytes: p.MaxWaitingBytes}
}

// runUses returns which operations a Run needs on the tables, and so which privileges.
func (def *definition) runUses() tables.Use {
	return tables.OfConsumer(def.cfg.Purge.Every > 0, def.cfg.OnLostCommits != LostCommitsIgnore)
}

// callUses returns which operations Process and Park need on the tables. They need fewer than a Run, because they start
// no background jobs.
func (def *definition) callUses() tables.Use { return def.runUses() &^ (tables.Receive | tables.Purge) }

// settings lists the settings that a Run stores with its heartbeat, because the ackafter command needs to know them.
func (def *definition) settings() []string {
	all := def.cfg.functions()
	if def.cfg.Parking.Poll <= 0 {
		all = append(all, settingNoPoll)
	}
	switch {
	case def.cfg.PreviousKey != nil:
		return append(all, "Key="+def.key.Definition(), "PreviousKey="+def.cfg.PreviousKey.Definition())
	case def.cfg.ReplacesKey != "":
		return append(all, "ReplacesKey="+def.cfg.ReplacesKey)
	}
	return all
}

// settingNoPoll is reported by a process that runs no parked messages.
const settingNoPoll = "NoPoll"

// functions returns the names of the function fields Tenant, Fingerprint, EventTime and Filter that are set. A
// heartbeat reports the names, because the database cannot store the functions themselves.
func (c *Config) functions() (names []string) {
	for name, set := range map[string]bool{"Tenant": c.Tenant != nil, "Fingerprint": c.Fingerprint != nil, "EventTime": c.EventTime != nil, "Filter": c.Filter != nil} {
		if set {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// dropPolicies returns the settings of c that drop a message without storing it.
func (c *Config) dropPolicies() (chosen txn.Policies) {
	if c.Filter != nil {
		chosen |= txn.Filter
	}
	if c.OnConflict == ConflictSkip {
		chosen |= txn.ConflictSkip
	}
	if c.OnOutsideWindow == OutsideWindowSkip {
		chosen |= txn.OutsideWindowSkip
	}
	return chosen
}

// storedDelay returns the delay with which a retry is parked. That is d, except under package apptest: there the delay
// is so long that the retry becomes due only when the test says so.
func (def *definition) storedDelay(d time.Duration) time.Duration {
	if def.harness == nil || d <= 0 {
		return d
	}
	return looplink.Frozen + min(d, looplink.Frozen)
}

// handlerContext returns the context for one run of the handler, which ends after Config.HandlerTimeout if that is set.
func (def *definition) handlerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if def.cfg.HandlerTimeout > 0 {
		return context.WithTimeoutCause(ctx, def.cfg.HandlerTimeout, ErrHandlerTimeout)
	}
	return context.WithCancel(ctx)
}

// asWorker returns the context for the transactions of one worker of Run. Package connbudget divides the pool's
// connections among the consumers of the process. The context tells it to count these transactions as background work
// of this consumer.
func (def *definition) asWorker(ctx context.Context) context.Context {
	return connbudget.With(ctx, connbudget.Use{Owner: def.name, Background: true, Workers: def.given.workers})
}

// asCaller returns the context for the transactions of a call of Process or Park. It tells package connbudget to count
// them toward this consumer's share of the pool.
func (def *definition) asCaller(ctx context.Context) context.Context {
	return connbudget.With(ctx, connbudget.Use{Owner: def.name, Workers: def.given.workers})
}
