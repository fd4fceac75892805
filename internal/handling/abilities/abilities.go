// Package abilities finds the capabilities (optional interfaces) of a store or a batch, also behind
// wrappers. Use it instead of a type assertion, which sees only the outermost value.
package abilities

import (
	"reflect"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
)

// maxDepth ends the search in wrappers that form a cycle.
const maxDepth = 32

// Set holds the optional interfaces of one store. A field is nil if the store lacks it. Those that
// depend on the transaction type come from Find.
type Set struct {
	Advisor          driver.Advisor
	Checkpoints      driver.CheckpointProvider
	Copier           driver.Copier
	CrashCounter     driver.CrashCounter
	InstanceRecorder driver.InstanceRecorder
	Parker           driver.Parker
	Pauser           driver.Pauser
	Peeker           driver.Peeker
	Purger           driver.Purger
	Redriver         driver.Redriver
	ReplayRecorder   driver.ReplayRecorder
	ScheduleQueue    driver.ScheduleQueue
	Sharder          driver.Sharder

	pool     driver.PoolSizer
	writer   driver.SingleWriter
	config   interface{ ConfigFindings() []driver.Finding }
	requests interface{ ExpectRequests() }

	store   any
	missing []capability
}

// User is a set of the components that use a capability.
type User int

// The users.
const (
	Consumer User = 1 << iota
	Middleware
	Relay
)

type capability struct {
	iface   reflect.Type
	users   User
	feature string // what is off without it
}

// Of resolves the capabilities of store. It calls no method of the store but Unwrap.
func Of(store any) *Set {
	s := &Set{store: store}
	resolve(s, &s.Pauser, Consumer|Relay, "an operator's pause (driver.Pauser)")
	resolve(s, &s.Parker, Consumer, "retries of parked messages (driver.Parker)")
	resolve(s, &s.Purger, Consumer|Middleware, "the purge (driver.Purger)")
	resolve(s, &s.Checkpoints, Consumer, "recovery from a failover")
	resolve(s, &s.CrashCounter, Consumer, "the count of crashes (driver.CrashCounter)")
	resolve(s, &s.Advisor, Consumer, "checks of the database's settings (driver.Advisor)")
	resolve(s, &s.InstanceRecorder, Consumer|Relay, "the state in the dashboard (driver.InstanceRecorder)")
	resolve(s, &s.Copier, Consumer, "copies of dead letters (driver.Copier)")
	resolve(s, &s.Redriver, Consumer, "retries through such copies (driver.Redriver)")
	resolve(s, &s.ReplayRecorder, Consumer, "replay counts (driver.ReplayRecorder)")
	resolve(s, &s.Peeker, Consumer, "Plan and the look-up of older fingerprints (driver.Peeker)")
	resolve(s, &s.ScheduleQueue, Relay, "scheduled messages (driver.ScheduleQueue)")
	resolve(s, &s.Sharder, Consumer, "batches by tenant on Citus (driver.Sharder)")
	resolve(s, &s.pool, Consumer|Middleware, "the limit of workers by the pool's size (driver.PoolSizer)")
	resolve(s, &s.writer, Consumer, "default batches on SQLite (driver.SingleWriter)")
	resolve(s, &s.requests, Consumer|Middleware, "the connection kept for a first request (ExpectRequests)")
	resolve(s, &s.config, Consumer|Middleware, "the warning about MySQL's isolation level (ConfigFindings)")
	return s
}

func resolve[I any](s *Set, field *I, users User, feature string) {
	var found bool
	if *field, found = Find[I](s.store); !found {
		s.missing = append(s.missing, capability{reflect.TypeFor[I](), users, feature})
	}
}

// PoolSize returns the limit of the store's pool, or 0 if none is known.
func (s *Set) PoolSize() int {
	if s.pool == nil {
		return 0
	}
	return s.pool.PoolSize()
}

// SingleWriter reports whether the database is known to allow only one writer at a time.
func (s *Set) SingleWriter() bool { return s.writer != nil && s.writer.SingleWriter() }

// ExpectRequests asks the store to keep a connection for requests, if it can.
func (s *Set) ExpectRequests() {
	if s.requests != nil {
		s.requests.ExpectRequests()
	}
}

// StartFindings returns what user logs once the store's Check has succeeded. It sends no query.
func (s *Set) StartFindings(user User) []driver.Finding {
	found := s.Hidden(user)
	if s.config != nil {
		found = append(found, s.config.ConfigFindings()...)
	}
	return found
}

// Find returns the outermost value that implements I, among store and the results of Unwrap.
func Find[I any](store any) (I, bool) { return search[I](store, unwrap) }

func search[I any](layer any, next func(any) any) (impl I, found bool) {
	for range maxDepth {
		if primitives.IsNil(layer) {
			break
		}
		if impl, found = layer.(I); found {
			break
		}
		layer = next(layer)
	}
	return impl, found
}

// unwrap returns the result of the method Unwrap, or nil. The result may have any type: a wrapper can
// hold one of several interfaces, and a pipeline changes the transaction type.
func unwrap(wrapper any) any {
	method := reflect.ValueOf(wrapper).MethodByName("Unwrap")
	if !method.IsValid() || method.Type().NumIn() != 0 || method.Type().NumOut() != 1 {
		return nil
	}
	return method.Call(nil)[0].Interface()
}
