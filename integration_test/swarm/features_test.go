package swarm

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
)

// feature is a part of the product or a fault that a seed turns on or off.
type feature string

var allFeatures []feature

func declare(name feature) feature {
	allFeatures = append(allFeatures, name)
	return name
}

// Settings and parts of the product.
var (
	batches      = declare("batch")
	bulk         = declare("bulk")
	unordered    = declare("unordered")
	deadBlock    = declare("deadblock")
	smallLanes   = declare("smalllanes")
	smallQueue   = declare("smallqueue")
	breaker      = declare("breaker")
	rateLimit    = declare("rate")
	tenants      = declare("tenants")
	newKey       = declare("newkey") // Config.PreviousKey
	oldKey       = declare("oldkey") // some processes still have the previous key function
	afterCommit  = declare("aftercommit")
	relay        = declare("outbox")
	scheduled    = declare("scheduled")
	purge        = declare("purge")
	deadCopies   = declare("copies")
	fedSource    = declare("fed")
	processCalls = declare("process")
	webhooks     = declare("webhook")
	storeFirst   = declare("storefirst")
	requests     = declare("http")
	leased       = declare("leased")
	typed        = declare("typed") // the endpoint is one of JSON
	pipelines    = declare("pipeline")
	ownClaims    = declare("claim")
	joinedDB     = declare("joined")
	queuedWrites = declare("queue")     // handlers write with inboxpgx.Queue
	longLeases   = declare("longlease") // parked messages run with driver.Claim.LongLease
	eventLists   = declare("eventlist") // a webhook request has several events
	competing    = declare("compete")   // the sources ask for pacing, as those of SQS and RabbitMQ do
	onApp        = declare("app")       // ackafter.App wires the service
	jobs         = declare("jobs")      // handlers add jobs, and set, replace and cancel timers
	keyedJobs    = declare("keyedjobs") // several handlers add the job for one key
	schedules    = declare("cron")
)

// What producers send.
var (
	duplicates = declare("duplicates")
	conflicts  = declare("conflicts")
	badKeys    = declare("badkeys")
	longKeys   = declare("longkey")
	poison     = declare("poison")
)

// Faults of the user's code and its dependencies.
var (
	failures  = declare("fail")
	slowness  = declare("slow")
	deadlocks = declare("deadlock")
	postpones = declare("postpone")
	outage    = declare("outage")
	keyOutage = declare("keyoutage") // no key can be derived for a while
	keyBug    = declare("keybug")    // every key is invalid for a while
)

// Faults of processes, brokers and the database.
var (
	crashes      = declare("crash")
	restarts     = declare("restart")
	rebalances   = declare("rebalance")
	rewinds      = declare("rewind")
	lostAcks     = declare("lostack")
	brokerDown   = declare("brokerdown")
	brokenLinks  = declare("dbfault")
	databaseDown = declare("dbdown")

	restores        = declare("restore")   // the database goes back in time
	longStops       = declare("longstop")  // all processes stop for longer than the window
	longTransaction = declare("longtx")    // an open snapshot keeps deleted rows
	fullTable       = declare("fulltable") // some handlers find the disk full
)

// What operators do.
var (
	pauses      = declare("pause")
	retries     = declare("retry")
	discards    = declare("discard")
	corrections = declare("correct")
	erasures    = declare("forget")
	replays     = declare("replay")
	repairs     = declare("repair")
)

// Deploys that contradict the consumer's registration.
var (
	renames      = declare("rename") // also renames the consumer as the manual says, and back
	otherTenants = declare("othertenants")
	strangers    = declare("stranger") // another consumer on its queue
)

// baseOf has the features that are a part of another.
var baseOf = map[feature]feature{
	oldKey: newKey, scheduled: relay, storeFirst: webhooks, eventLists: webhooks, leased: requests, typed: requests, longStops: purge, jobs: onApp,
	keyedJobs: onApp, schedules: onApp,
}

// rejectedPair is the only pair that never meets, because inbox.New rejects it.
var rejectedPair = pair{unordered, deadBlock}

type featureSet map[feature]bool

// drawFeatures draws each feature by itself, so that a new one or a flag changes no other.
func drawFeatures(seed uint64, on, off featureSet) featureSet {
	set := featureSet{}
	share := 0.25 * math.Ceil(3*fraction(seed, "share"))
	for _, f := range allFeatures {
		set[f] = (fraction(seed, string(f)) < share || on[f]) && !off[f]
	}
	for f, base := range baseOf {
		set[f] = set[f] && set[base]
	}
	if set[rejectedPair[0]] && set[rejectedPair[1]] {
		set[rejectedPair[seed%2]] = false
	}
	return set
}

// fraction returns a number from 0 to 1 that depends only on its arguments.
func fraction(seed uint64, name string) float64 {
	sum := sha256.Sum256(fmt.Append(nil, seed, " ", name))
	return float64(binary.BigEndian.Uint64(sum[:])) / math.MaxUint64
}

// has reports whether any of the features is on.
func (s featureSet) has(features ...feature) bool {
	return slices.ContainsFunc(features, func(f feature) bool { return s[f] })
}

// String implements flag.Value.
func (s featureSet) String() string {
	var names []string
	for _, f := range allFeatures {
		if s[f] {
			names = append(names, string(f))
		}
	}
	return strings.Join(names, ",")
}

// Set implements flag.Value.
func (s featureSet) Set(names string) error {
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == ',' }) {
		if !slices.Contains(allFeatures, feature(name)) {
			return fmt.Errorf("%q is none of the features %v", name, allFeatures)
		}
		s[feature(name)] = true
	}
	return nil
}
