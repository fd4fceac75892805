package registration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// companyWait is how long a rejected Run waits for another part to start in its process, if that could resolve the
	// rejection.
	companyWait = 3 * time.Second
	companyPoll = 20 * time.Millisecond
	// rejectionLasts is how long a part repeats a rejection without a query.
	rejectionLasts = 2 * time.Second
	// maxRoutes limits the routes that a part checks and stores, because clients choose the paths.
	maxRoutes = 1000
)

// Store is the part of a driver.Tables that a Part uses.
type Store interface {
	driver.Database
	driver.Registry
	driver.InstanceRecorder
}

// Config describes a part.
type Config struct {
	driver.Registrant
	// Process is equal for the parts of one process.
	Process string
	Changes Changes

	// Register is called once, before the first bindings are stored, and never for a rejected part. A consumer uses it
	// to store its name.
	Register func(ctx context.Context) error

	// The remaining fields are not set for a destination.

	// Module is process.Module, or empty for a part that sends no heartbeats.
	Module     string
	HasTenants bool
	// JobTenancy says whether a keyed job has tenants. It is empty for any other part.
	JobTenancy driver.Tenancy
	// ServesRequests is true for a middleware.
	ServesRequests bool
	// KeyParts is the number of escaped components of a key. It is zero if the key function escapes nothing.
	KeyParts int
	// KeyHasEndpoint means that a webhook's endpoint is part of a key.
	KeyHasEndpoint bool
	// KeyHasEventID means that the id which a webhook's verifier reads is part of a key. IDChange is zero unless that
	// id is being changed.
	KeyHasEventID bool
	IDChange      IDChange
	// Definitions are the stored key definitions that Register accepts.
	Definitions []string
}

// Part checks and stores the registration of one consumer, middleware or outbox destination. The registration consists
// of bindings: stored facts such as the topics that it reads. Its methods may be called concurrently. Their errors are
// the store's, those of Config.Register, or a driver.ErrRegistration that says what to do.
type Part struct {
	store   Store
	cfg     Config
	started time.Time
	opening atomic.Int32 // the sources that are not open yet

	member membership // its place among the parts of this process

	routes        sync.Map // has each admitted Route as a key
	routeCount    atomic.Int32
	routeErr      atomic.Pointer[error]          // see Rejection
	olderWebhooks atomic.Pointer[[]olderWebhook] // nil before the first event

	lock *semaphore.Weighted // guards the rest
	// known has the bindings that are stored, as far as the part has seen.
	known        set
	isLoaded     bool
	isRegistered bool
	isAdmitted   bool // it has started
	// isFirstRead means that the name had no topic, group or queue when this part started. Only then are its topics
	// compared with those of other names; later they may change freely.
	isFirstRead bool
	rejected    rejectedRequest // the last one
}

type rejectedRequest struct {
	wanted set
	err    error
	at     time.Time
}

// New adds a part to those of the process. It does not use the database.
func New(store Store, cfg Config) *Part {
	cfg.Changes = cfg.Changes.clone()
	return &Part{store: store, cfg: cfg, started: startOfProcess(), lock: semaphore.NewWeighted(1), member: membership{presence: join(&cfg)}}
}

// Admit checks that the part may start with these inputs, such as its topics and its group, and stores them. inputs may
// be empty.
func (p *Part) Admit(ctx context.Context, inputs []driver.Binding) error {
	return p.admit(ctx, inputs, Route{})
}

// AwaitCompany takes an error of Admit. Some rejections no longer apply once another part or input has started in the
// same process. For those, AwaitCompany waits a few seconds, and for as long as a source is being opened. It reports
// whether another call of Admit may now succeed.
func (p *Part) AwaitCompany(ctx context.Context, err error) bool {
	rejected, ok := errors.AsType[*rejection](err)
	if !ok || rejected.resolvedBy == nil {
		return false
	}
	for waited := time.Duration(0); waited < companyWait && retry.Sleep(ctx, companyPoll); waited += companyPoll {
		if rejected.resolvedBy(p.company()) {
			return true
		}
		if p.opening.Load() > 0 {
			waited = 0
		}
	}
	return false
}

// AdmitRoute checks and stores the route of an HTTP request or of a call of Process. It uses the database only the
// first time that it sees a route.
func (p *Part) AdmitRoute(ctx context.Context, route Route) error {
	route = route.withoutIDs()
	if _, isAdmitted := p.routes.Load(route); isAdmitted || route == (Route{}) {
		return nil
	}
	if p.routeCount.Load() >= maxRoutes {
		return nil
	}
	err := p.admit(ctx, set{route.binding()}, route)
	if err == nil {
		route.Method, route.Path = strings.Clone(route.Method), strings.Clone(route.Path) // Do not keep the whole request line in memory.
		if _, isKnown := p.routes.LoadOrStore(route, nil); !isKnown {
			p.routeCount.Add(1)
		}
	}
	return p.noteRejection(err)
}

// noteRejection remembers err for Rejection if it is a rejection, and returns err.
func (p *Part) noteRejection(err error) error {
	if errors.Is(err, driver.ErrRegistration) {
		p.routeErr.Store(&err)
	}
	return err
}

// Rejection returns the last rejection of a route or an event, or nil. A middleware's routes are paths that any client
// can choose, so a middleware reports no rejection once it has admitted one route.
func (p *Part) Rejection() error {
	if err := p.routeErr.Load(); err != nil && (!p.cfg.ServesRequests || p.routeCount.Load() == 0) {
		return *err
	}
	return nil
}

// admit checks and stores the part's own bindings together with inputs. If all are stored already, as in a restart, it
// only checks that no other service is running under the name. Otherwise it applies all rules, unless it has just
// rejected the same bindings. route is zero unless the input is a route.
func (p *Part) admit(ctx context.Context, inputs set, route Route) (err error) {
	if p.lock.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer p.lock.Release(1)
	defer func() { p.isAdmitted = p.isAdmitted || err == nil }()
	if err := p.load(ctx); err != nil {
		return err
	}
	wanted := slices.Concat(p.ownBindings(), inputs)
	if !slices.ContainsFunc(wanted, p.lacks) {
		if err := p.checkRestart(ctx); err != nil {
			return err
		}
		return p.register(ctx)
	}
	if slices.Equal(wanted, p.rejected.wanted) && time.Since(p.rejected.at) < rejectionLasts {
		return p.rejected.err
	}
	err = p.apply(ctx, wanted, route)
	if errors.Is(err, driver.ErrRegistration) {
		p.rejected = rejectedRequest{wanted, err, time.Now()}
	} else if err == nil {
		p.known = append(p.known, wanted.where(p.lacks)...)
	}
	return err
}

// apply checks the wanted bindings against all names, and stores them.
func (p *Part) apply(ctx context.Context, wanted set, route Route) error {
	instances, err := p.store.Instances(ctx, "")
	if err != nil {
		return err
	}
	all, err := p.store.Registrations(ctx)
	if err != nil {
		return err
	}
	a := &application{Part: p, ledger: newLedger(p.cfg.Registrant, all, instances), wanted: wanted, company: p.company(), route: route, instances: instances}
	if hasOtherKey := a.own.isRegistered && !slices.Contains(p.cfg.Definitions, a.own.KeyDefinition); hasOtherKey {
		if err := p.register(ctx); err != nil { // That error is the more precise one.
			return err
		}
	}
	if err := a.checkBindings(); err != nil {
		return err
	}
	if err := a.checkKeys(ctx); err != nil {
		return err
	}
	if err := p.register(ctx); err != nil {
		return err
	}
	return a.bind(ctx)
}

// bind stores the missing bindings, and repeats checkBindings under the store's lock. If only routes are missing, it
// takes no lock, because several names may have the same route.
func (a *application) bind(ctx context.Context) error {
	added := a.additions()
	switch len(added) {
	case 0:
		return nil
	case len(added.of(driver.BindsRoute)):
		return a.store.Bind(ctx, a.cfg.Registrant, added, nil)
	}
	return a.store.Bind(ctx, a.cfg.Registrant, added, func(all driver.Registrations) error {
		a.ledger = newLedger(a.cfg.Registrant, all, a.instances)
		return a.checkBindings()
	})
}

func (p *Part) lacks(b driver.Binding) bool { return !slices.Contains(p.known, b) }

// load reads the name's stored bindings into p.known, the first time that it is called. If the name has had keys both
// with and without tenants, only the newer of those two bindings counts.
func (p *Part) load(ctx context.Context) error {
	if p.isLoaded {
		return nil
	}
	stored, err := p.store.Bindings(ctx, p.cfg.Registrant)
	if err != nil {
		return err
	}
	for _, b := range stored {
		isReplaced := b.Kind == driver.BindsTenants && slices.ContainsFunc(stored, func(o driver.StoredBinding) bool { return o.Kind == b.Kind && o.Age < b.Age })
		if !isReplaced { // See compareTenants.
			p.known = append(p.known, b.Binding)
		}
	}
	p.isLoaded = true
	p.isFirstRead = len(p.known.of(driver.BindsTopic))+len(p.known.where(isOwned)) == 0
	return nil
}

// register calls Config.Register, unless that has already succeeded.
func (p *Part) register(ctx context.Context) error {
	if p.isRegistered {
		return nil
	}
	err := p.cfg.Register(ctx)
	p.isRegistered = err == nil
	return err
}

// ownBindings returns the bindings that depend on no input.
func (p *Part) ownBindings() set {
	if p.cfg.Destination != "" {
		return nil
	}
	own := slices.Concat(p.endpoints(), set{ofTenants(p.cfg.HasTenants)}, p.moduleBindings())
	if p.cfg.JobTenancy != "" {
		own = append(own, driver.Binding{Kind: driver.BindsJobKey, Name: string(p.cfg.JobTenancy)})
	}
	for _, name := range p.cfg.Changes.Beside {
		own = append(own, newBindings(driver.BindsBeside, name)...)
	}
	return own
}

// additions returns the bindings to store. If the name has none yet, they include what its heartbeats have reported,
// because other processes with the same name may read other queues.
func (a *application) additions() (added set) {
	candidates := a.wanted
	if len(a.own.stored) == 0 {
		candidates = slices.Concat(candidates, a.own.reported.where(func(b driver.Binding) bool {
			return b.Kind != driver.BindsTenants && len(a.wanted.named(b)) == 0
		}))
	}
	// Record the other webhooks and middlewares of this process, so that none is later mistaken for this one's former
	// name.
	for _, name := range a.company.servers {
		candidates = slices.Concat(candidates, newBindings(driver.BindsTogether, name))
	}
	isFull := len(a.own.stored.of(driver.BindsRoute)) >= maxRoutes
	for _, b := range candidates {
		if !slices.Contains(a.own.stored, b) && !slices.Contains(added, b) && (b.Kind != driver.BindsRoute || !isFull) {
			added = append(added, b)
		}
	}
	return added
}

// Handle is embedded in a consumer, so that other packages reach its Part without an exported name.
type Handle struct{ part *Part }

// NewHandle returns the Handle of a part.
func NewHandle(p *Part) Handle { return Handle{p} }

func (h *Handle) registration() *Part { return h.part }

// Holder is a type that embeds a Handle.
type Holder interface{ registration() *Part }

// Of returns the Part of a consumer.
func Of(consumer Holder) *Part { return consumer.registration() }
