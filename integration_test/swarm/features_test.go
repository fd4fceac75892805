package swarm

import (
	"fmt"
	"math/rand/v2"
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
)

// What operators do.
var (
	pauses      = declare("pause")
	retries     = declare("retry")
	discards    = declare("discard")
	corrections = declare("correct")
	erasures    = declare("forget")
)

// joinedDB comes last, so that each seed keeps its other features.
var joinedDB = declare("joined")

// restores takes the database back in time. No seed draws it: TestRestores or -on adds it.
var restores = declare("restore")

// longLeases lets parked messages run with driver.Claim.LongLease. It takes no random number of its own.
var longLeases = declare("longlease")

// replays delivers some duplicates through operations.Replay. It takes no random number either.
var replays = declare("replay")

// eventLists sends webhooks in requests of several events. It takes no random number either.
var eventLists = declare("eventlist")

// competing makes the sources ask for pacing, as those of SQS and RabbitMQ do. It takes no random number either.
var competing = declare("compete")

// repairs runs some handled events again. It takes no random number either.
var repairs = declare("repair")

// longTransaction keeps a snapshot open on a server, so that deleted rows stay. It takes no random number either.
var longTransaction = declare("longtx")

// fullTable makes some handlers find the disk full. It takes no random number either.
var fullTable = declare("fulltable")

// onApp wires the service with ackafter.App instead of by hand. It takes no random number either.
var onApp = declare("app")

// These deploy a program that contradicts the consumer's registration. They take no random number either.
var (
	renames      = declare("rename") // also renames the consumer as the manual says, and back
	otherTenants = declare("othertenants")
	strangers    = declare("stranger") // another consumer on its queue
)

// longStops stops all processes for longer than the window. It takes no random number either.
var longStops = declare("longstop")

// jobs makes handlers add, delay and cancel jobs. It takes no random number either.
var jobs = declare("jobs")

type featureSet map[feature]bool

// drawFeatures draws the same numbers whatever the flags say, so that -off changes nothing else in a seed.
func drawFeatures(r *rand.Rand, added []feature) featureSet {
	set := featureSet{}
	share := pick(r, 0.25, 0.5, 0.75)
	for _, f := range allFeatures {
		var drawn bool
		switch f {
		case restores:
		case otherTenants, strangers, longStops, jobs:
			drawn = true
		case longLeases, competing, onApp:
			drawn = share > 0.25
		case replays, repairs, typed:
			drawn = share != 0.5
		case longTransaction, fullTable:
			drawn = share == 0.5
		case eventLists, renames:
			drawn = share < 0.75
		default:
			drawn = r.Float64() < share
		}
		forced := forcedOn[f] || slices.Contains(added, f)
		set[f] = (drawn || forced) && !forcedOff[f]
	}
	for f, base := range map[feature]feature{oldKey: newKey, scheduled: relay, storeFirst: webhooks, eventLists: webhooks, leased: requests, typed: requests, longStops: purge, jobs: onApp} {
		set[f] = set[f] && set[base]
	}
	if set[restores] { // These only report lost commits.
		set[fedSource] = false
		set[pipelines] = false
	}
	if set[restores] || set[repairs] && !set.has(relay, purge, newKey) { // The checks of jobs expect one run for each event.
		set[jobs] = false
	}
	if set[restores] { // Its lock on a table would block the restore.
		set[longTransaction] = false
	}
	if set.has(relay, purge, newKey, restores) { // The checks of those expect one run for each event.
		set[repairs] = false
	}
	if set[unordered] {
		set[deadBlock] = false // inbox.New refuses both.
	}
	if set[oldKey] && set[purge] {
		set[conflicts] = false // inbox.Config.PreviousKey: the row of a previous key expires with its first event.
	}
	return set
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
