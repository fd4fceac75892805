package swarm

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// service is the user's code in a process. All its parts share one pool.
type service[Tx any] struct {
	*process
	pool[Tx]
	box outboxOf[Tx]
	job *ackafter.Job[Tx, followUp]
	// receipts is nil without the feature keyedJobs.
	receipts *ackafter.Job[Tx, receipt]
}

func (s *service[Tx]) start() {
	s.claim = s.claimInOwnTransaction
	switch {
	case s.isMistake:
		s.runMistake()
	case s.w.has(onApp):
		s.startApp()
	default:
		s.startParts()
	}
}

func (s *service[Tx]) startParts() {
	if s.w.has(relay) {
		s.startRelay()
	}
	if s.w.has(requests) {
		s.api = s.newAPI()
	}
	if s.w.has(pipelines) {
		s.consume(s.newPipeline(), viaPipeline)
	}
	orders := s.newConsumer()
	if s.w.has(webhooks) {
		s.webhook = s.newWebhook(orders)
	}
	s.orders = orders
	s.consume(orders, viaBroker)
}

func (s *service[Tx]) consumerConfig() (keyfunc.Func, *inbox.Config) {
	config := s.w.config
	config.Worker = s.name
	config.Logger = s.log
	key := keyfunc.JSON("id")
	if s.hasNewKey {
		config.PreviousKey = key
		key = keyfunc.JSON("id", "type")
	}
	if s.changesTenants {
		config.WorkersPerTenant = 0
		config.Tenant = nil
		if !s.w.has(tenants) {
			config.Tenant = s.w.tenantOf
		}
	}
	return key, &config
}

func (s *service[Tx]) newConsumer() *inbox.Consumer[Tx] {
	key, config := s.consumerConfig()
	if s.w.has(bulk) {
		return must(inbox.NewBulk(s.store, s.consumerName, key, s.bulkHandler(), config))
	}
	return must(inbox.New(s.store, s.consumerName, key, s.handler(), config))
}

func (s *service[Tx]) handler() inbox.Handler[Tx] {
	single := func(handle inbox.BulkHandler[Tx]) inbox.Handler[Tx] {
		return func(ctx context.Context, tx Tx, m *inbox.Message) error { return handle(ctx, tx, []*inbox.Message{m}) }
	}
	return inbox.TakeBack(takeBack, single(s.reverse), single(s.handleAll))
}

func (s *service[Tx]) bulkHandler() inbox.BulkHandler[Tx] {
	return inbox.TakeBackBulk(takeBack, s.reverse, s.handleAll)
}

func (s *service[Tx]) handleAll(ctx context.Context, tx Tx, messages []*inbox.Message) error {
	if s.isMistake {
		s.w.violates(mistakeDoesNotStart, nil, "%s has run a handler", s.name)
	}
	s.checkNotPaused(pauseStopsHandlers, string(viaBroker), s.w.eventOf(messages[0].Body))
	for _, m := range messages {
		r := s.w.newRun(s.w.eventOf(m.Body), m.Headers...)
		if s.w.chance(failures, 0.1) { // A store takes another path if the handler has sent no statement.
			s.log.InfoContext(ctx, "REFUSE", "event", r.event, "run", r.number)
			r.failed.Store(true)
			r.event.failures.Add(1)
			return errInjected
		}
		if err := m.SetResult(r.number); err != nil {
			return err
		}
		if err := s.write(outbox.CausedBy(ctx, m), tx, r); err != nil {
			return err
		}
		if err := s.misbehave(ctx, tx, r, decode[payload](m.Body)); err != nil {
			return err
		}
	}
	return nil
}

// write is the work of every handler. Most injected failures follow it, so that they have something to roll back.
func (s *service[Tx]) write(ctx context.Context, tx Tx, r *run) error {
	w := s.w
	s.log.InfoContext(ctx, "HANDLE", "event", r.event, "run", r.number)
	if err := s.insertEffect(ctx, tx, r); err != nil {
		return err
	}
	if w.has(relay) {
		if err := s.addToOutbox(ctx, tx, r); err != nil {
			return err
		}
	}
	if s.job != nil {
		if err := s.useJobs(ctx, tx, r); err != nil {
			return err
		}
	}
	if s.receipts != nil {
		if err := s.receipts.Add(ctx, tx, w.receiptsOf(r.event)...); err != nil {
			return err
		}
	}
	if w.registersCallback(r) {
		err := inbox.AfterCommit(ctx, func(context.Context) error {
			w.checkCallback(r)
			return nil
		})
		if err != nil {
			return err
		}
	}
	if w.chance(deadlocks, 0.2) {
		for _, id := range w.dice.Perm(2) {
			if err := s.exec(ctx, tx, fmt.Sprint("update counters set n = n + 1 where id = ", id)); err != nil {
				return err
			}
			sleep(ctx, w.upTo(100*time.Millisecond))
		}
	}
	if w.chance(slowness, 0.1) {
		sleep(ctx, w.upTo(time.Second))
	}
	s.mayCrash(0.005)
	return s.alive.Err()
}

// insertEffect may act as a repository whose first transaction rolls back.
func (s *service[Tx]) insertEffect(ctx context.Context, tx Tx, r *run) error {
	insert := fmt.Sprintf("insert into effects (event, run) values (%d, %d)", r.event.number, r.number)
	canJoin := s.joined != nil && r.event.route != viaClaim
	if !canJoin || !s.w.has(joinedDB) {
		return s.exec(ctx, tx, insert)
	}
	endWith := func(result error) error {
		return transactOn(ctx, s.joined, func(own *sql.Tx) error {
			_, err := own.ExecContext(ctx, insert)
			return cmp.Or(err, result)
		})
	}
	if s.w.chance(joinedDB, 0.5) {
		_ = endWith(errInjected)
		return endWith(nil)
	}
	_, err := s.joined.ExecContext(ctx, insert)
	return err
}

// misbehave may end a run in one of the ways that must roll it back.
func (s *service[Tx]) misbehave(ctx context.Context, tx Tx, r *run, body payload) error {
	w := s.w
	// flow-control.md: an open breaker waits for a fix if the first message of every lane fails.
	fixIsDeployed := w.calm.Load() && w.has(breaker)
	isPoison := r.event.poison && !body.Corrected && !fixIsDeployed
	r.failed.Store(true)
	switch {
	case w.during(outage):
		return inbox.Outage(errInjected)
	case w.chance(postpones, 0.1):
		return inbox.Postpone(errInjected, w.upTo(4*time.Second))
	case w.chance(failures, 0.02):
		r.event.permanent.Store(true)
		return inbox.Permanent(errInjected)
	case w.chance(slowness, 0.01):
		r.event.failures.Add(1)
		<-ctx.Done()
		return nil
	case w.chance(fullTable, 0.1):
		r.event.failures.Add(1) // If it fails alone, that can use an attempt.
		return diskFull{}
	case isPoison, w.during(failures), w.chance(failures, 0.15):
		r.event.failures.Add(1)
		return s.failAttempt(ctx, tx)
	}
	r.failed.Store(false)
	return nil
}

// diskFull is PostgreSQL's error for a full tablespace.
type diskFull struct{}

func (diskFull) Error() string    { return "could not extend file: No space left on device" }
func (diskFull) SQLState() string { return "53100" }

func (s *service[Tx]) failAttempt(ctx context.Context, tx Tx) error {
	switch s.w.dice.IntN(10) {
	case 0:
		panic(errInjected)
	case 1:
		return inbox.RetryAfter(errInjected, s.w.upTo(3*time.Second))
	case 2:
		_ = s.exec(ctx, tx, "delete from no_such_table") // The store must notice that.
		return nil
	}
	return errInjected
}
