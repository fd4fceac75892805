package driver

import (
	"context"
	"time"
)

// Registry stores what each consumer and outbox destination has used in earlier starts, such as its Kafka group or its
// topics. Each such fact is a [Binding]. Package registration compares a new start with them, and has the rules.
type Registry interface {
	// Bindings returns the bindings of one registrant, in one query.
	Bindings(ctx context.Context, of Registrant) ([]StoredBinding, error)

	// Registrations returns all names and bindings, from a server that accepts writes.
	Registrations(ctx context.Context) (Registrations, error)

	// Bind stores bindings, and skips those that exist. If allow is not nil, Bind first calls it with the current
	// registrations, and returns its error if it has one. Calls with an allow function run one at a time, also across
	// processes. allow must not use the store.
	Bind(ctx context.Context, to Registrant, bindings []Binding, allow func(Registrations) error) error

	// FindKey passes the consumer's keys that still count to match, until match returns true, and reports whether that
	// has happened. It reads few keys if an early one matches.
	FindKey(ctx context.Context, consumer string, among Tenancy, match func(StoredKey) bool) (bool, error)
}

// Registrant names the owner of bindings. A consumer, a webhook or a middleware sets Consumer. An outbox destination
// sets Destination.
type Registrant struct{ Consumer, Destination string }

// Binding is one fact about a registrant. Its values are stored.
type Binding struct {
	Kind BindingKind
	Name string
	// Broker is one of broker.Description.Brokers. It is empty if the kind has no broker, or if the broker is unknown.
	Broker string
}

// BindingKind says what a Binding names. The values are stored.
type BindingKind string

// The kinds of bindings. "This" in their comments refers to Binding.Name.
const (
	// BindsTenants: the name is WithTenants or WithoutTenants.
	BindsTenants BindingKind = "tenants"
	// BindsJobKey: the consumer is a keyed job, whose keys keep its arguments. The name is WithTenants or WithoutTenants.
	BindsJobKey BindingKind = "job_key"
	// BindsEndpoint: keys contain this webhook endpoint. An empty name stands for the paths of the requests.
	BindsEndpoint BindingKind = "endpoint"
	// BindsGroup and BindsQueue: a consumer owns this Kafka group or this queue.
	BindsGroup BindingKind = "group"
	BindsQueue BindingKind = "queue"
	// BindsTarget: a destination publishes to this topic, exchange or queue.
	BindsTarget BindingKind = "target"
	// BindsTopic: a consumer reads this input, which others may read too.
	BindsTopic BindingKind = "topic"
	// BindsRoute: a webhook or a middleware serves the route that has this hash.
	BindsRoute BindingKind = "route"
	// BindsBeside: the program has declared that the consumer with this name is another subscriber of the same input.
	BindsBeside BindingKind = "beside"
	// BindsTogether: a webhook or a middleware has run in the same process as the one that has this name.
	BindsTogether BindingKind = "together"
	// BindsEventID: a webhook's keys contain this event id. The name is the quoted endpoint, followed by the id's definition.
	BindsEventID BindingKind = "event_id"
	// BindsModule: a program with this main module has run the consumer.
	BindsModule BindingKind = "module"
	// BindsSharedWith: a program has declared that a program with this main module may run the consumer at the same
	// time.
	BindsSharedWith BindingKind = "shared_with"
)

// Tenancy says whether keys have a tenant.
type Tenancy string

// The values of Tenancy. Only the last two are stored.
const (
	AnyTenancy     Tenancy = ""
	WithTenants    Tenancy = "with"
	WithoutTenants Tenancy = "without"
)

// StoredBinding is a row of inbox_bindings.
type StoredBinding struct {
	Registrant
	Binding
	// Age is the time since it was stored.
	Age time.Duration
}

// RegisteredName is a row of inbox_consumers.
type RegisteredName struct {
	KeyDefinition string
	// IsNew is false for a name that has run before the tables had registrations, or that has got another name's keys.
	IsNew      bool
	Retired    bool
	FirstStart time.Time
	// Age is the time since its first start. Retention is zero if its keys never expire.
	Age, Retention time.Duration
}

// Registrations is the result of Registry.Registrations.
type Registrations struct {
	Names    map[string]RegisteredName
	Bindings []StoredBinding
}

// StoredKey describes a row of the inbox table.
type StoredKey struct {
	Tenant, MessageKey, Source string
	// Age is the time since it was claimed.
	Age time.Duration
}
