package ackafter_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

func TestCitusJobs(t *testing.T) {
	t.Parallel()
	pgtest.RunOnCitus(t, TestAKeyedJobRunsOnceForItsKey, TestAddTakesManyJobs, TestForgetErasesJobsByTheirKeyAndTheirCause,
		TestAKeyedPipelineJobKeepsItsArgumentsAfterARetry, TestEachSlotRunsOnceAndInOrder, TestLatestOnlySkipsTheSlotsOfAStopAndAPause,
		TestAChangedScheduleNeedsATime, TestOnlyRetireEndsASchedule, TestAtSetsATimerForATime,
		TestABusyProcessLeavesItsJobsToAFreeOne, TestOtherJobsRunBesideALongLane,
		TestAFirstKeyWithATenantFindsTheEarlierRun, TestADeadJobTakesTheTenantOfItsFirstKey, TestARenamedJobKeepsItsKeysAndWhatWaits,
		TestARunningJobIsNotOverdue, TestPartsShareTheSearchesForWork, TestPartsShareTheirHeartbeats)
}
