package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestDashboard(t *testing.T) {
	t.Parallel()
	o := dashboardOptions{keys: []int64{503, 1000}, tenants: 7, dead: 120, reps: 1, commands: testenv.Full()}
	var table strings.Builder
	if err := measureDashboard(t.Context(), addresses{postgres: servers.PostgresDurable(t)}, &o, &table, t.Output()); err != nil {
		t.Fatal(err)
	}
	if rows, want := strings.Count(table.String(), "x\n"), testenv.Size(29, 29+len(timedCommands)); rows != want || !strings.Contains(table.String(), "1,000 keys") {
		t.Errorf("%d rows, want %d at two sizes:\n%s", rows, want, &table)
	}
}

func TestDashboardRefusesWrongAnswers(t *testing.T) {
	t.Parallel()
	for page, status := range map[string]int{"Handled": http.StatusGatewayTimeout, `Handled <div role="alert">`: http.StatusOK, "No record": http.StatusOK} {
		if checkAnswer(page, status, http.StatusOK, []string{"Handled"}) == nil {
			t.Errorf("%q with status %d was accepted", page, status)
		}
	}
}

func TestDashboardRefusesWrongFlags(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"-keys 499 -tenants 100", "-keys 1e6,x", "-tenants -1", "-dead 0", "-reps 0", "extra"} {
		if _, err := parseDashboard(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
