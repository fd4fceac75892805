package swarm

import (
	"os"
	"strings"
	"testing"
)

// rule is a sentence of the manual.
type rule struct{ page, sentence string }

var allRules []rule

func promise(page, sentence string) rule {
	allRules = append(allRules, rule{page, sentence})
	return rule{page, sentence}
}

var (
	writesHappenOnce     = promise("contract.md", "Writes through the handler's transaction happen exactly once")
	ackFollowsCommit     = promise("contract.md", "The consumer acks a message only after its writes or its parked row have committed.")
	failedRunRollsBack   = promise("contract.md", "Any other error, a panic or a timeout | Roll back")
	firstWriteStands     = promise("contract.md", "The key has another fingerprint. The first write stands")
	lanesKeepOrder       = promise("contract.md", "run one at a time, in delivery order")
	deadAfterMaxAttempts = promise("contract.md", "After `Retry.MaxAttempts` failures the message becomes a dead letter")
	resumesByItself      = promise("failures.md", "resumes by itself")
	replayReturnsResult  = promise("contract.md", "`Process` returns the result stored by `m.SetResult`.")
	runsAfterCommit      = promise("contract.md", "`fn` runs at most once, after the confirmed commit of that run")
	parkedOrHandled      = promise("architecture.md", "a message cannot be both parked and handled")
	pauseStopsHandlers   = promise("flow-control.md", "During a pause no handler starts")
	pauseTakesEffect     = promise("flow-control.md", "The pause takes effect within 5 s")
	discardStopsMessage  = promise("dead-letters.md", "stops a redelivery from running")
	forgetErases         = promise("personal-data.md", "It erases results, pipeline steps, and the bodies, headers and error texts of parked messages.")
	keysExpire           = promise("retention.md", "Any running consumer deletes the expired keys of all consumers")
	keysOutlastAStop     = promise("retention.md", "One that is stopped or paused keeps all of its keys.")
	mistakeDoesNotStart  = promise("deploying.md", "A start that would lose or double data fails before its first message")

	publishesAfterCommit = promise("outbox.md", "a relay publishes it after the commit")
	outboxKeepsOrder     = promise("outbox.md", "the broker confirms A's message before B's is first sent")
	idIdentifiesMessage  = promise("outbox.md", "Key the next inbox on the id")
	notSentBeforeTime    = promise("outbox.md", "a delay before which the message is not sent")
	cancelledIsNeverSent = promise("outbox.md", "If `Cancel` returns true and its transaction commits, the message is never sent.")

	receiverBooksOnce = promise("outbox.md", "Receivers recognize its outbox messages as duplicates")

	repairRunsAgain   = promise("replay.md", "A key that fails stays unchanged and in the plan")
	repairSendsAsTold = promise("replay.md", "The handler sends only to the destinations and jobs that `--resend` names")
	resendNeverRuns   = promise("replay.md", "A resent message never runs by itself")
	repairSetsNoTimer = promise("replay.md", "The handler creates, moves and cancels no timer or scheduled message")
	takeBackSendsAnew = promise("replay.md", "What a take-back sends is new")
	planEnds          = promise("database.md", "A row per key, until it has run")

	afterReplacesTimer   = promise("jobs.md", "Calling `After` again with the same tenant and id replaces the timer")
	jobRunsOnce          = promise("jobs.md", "it runs exactly once, in a transaction of its own")
	canceledJobNeverRuns = promise("jobs.md", "If `Cancel` returns true and its transaction commits, the job never runs.")
	keyedJobRunsOnce     = promise("jobs.md", "The job runs once for each key, whoever adds it and however often.")
	slotRunsOnce         = promise("schedules.md", "Each slot runs exactly once")
	slotsKeepOrder       = promise("schedules.md", "Slots run one at a time and in order")

	okMeansStored         = promise("webhooks.md", "Only a 2xx says that the event is stored.")
	responseFollowsCommit = promise("http.md", "commits the key, the writes and the response in one transaction, then sends the response")
	retryGetsSameResponse = promise("http.md", "replays the stored response to every retry")

	completedStepsAreSkipped = promise("pipelines.md", "the next attempt skips the completed steps")
	keyedCallIsRepeatedAsIs  = promise("pipelines.md", "repeated with the same key and bytes")
	repeatedIfNotHappened    = promise("pipelines.md", "repeated only if it did not happen")
	onceIsNotRepeated        = promise("pipelines.md", "`Once` | not repeated")
)

func TestManualStatesEachRule(t *testing.T) {
	t.Parallel()
	for _, r := range allRules {
		page := string(must(os.ReadFile("../../docs/" + r.page)))
		if !strings.Contains(strings.Join(strings.Fields(page), " "), r.sentence) {
			t.Errorf("%s does not say: %s", r.page, r.sentence)
		}
	}
}
