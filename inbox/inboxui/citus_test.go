package inboxui_test

import (
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// onCitus reports whether t runs within a TestCitus test.
func onCitus(t *testing.T) bool { return strings.HasPrefix(t.Name(), "TestCitus") }

func serverURL(t *testing.T) string {
	t.Helper()
	if onCitus(t) {
		return pgtest.URL(t, pgtest.Citus)
	}
	return pgtest.URL(t, pgtest.Postgres)
}

func TestCitusDashboard(t *testing.T) {
	t.Parallel()
	pgtest.URL(t, pgtest.Citus)
	t.Run("pages", TestWhatHappenedToAnOrder)
	t.Run("paging", TestPaging)
	t.Run("bodies", TestBodies)
	t.Run("retry and discard", TestRetryAndDiscard)
	t.Run("jobs", TestJobsAndTimers)
	t.Run("resolve", TestResolveCallOfRequest)
}
