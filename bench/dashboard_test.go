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
	o := dashboardOptions{keys: 503, tenants: 7, dead: 120, reps: 2, commands: testenv.Full()}
	var table strings.Builder
	if err := measureDashboard(t.Context(), addresses{postgres: servers.PostgresDurable(t)}, &o, &table, t.Output()); err != nil {
		t.Fatal(err)
	}
	if rows, want := strings.Count(table.String(), "x\n"), testenv.Size(22, 25); rows != want || !strings.Contains(table.String(), " 1.000x\n") {
		t.Errorf("%d rows, want %d with the scan as baseline:\n%s", rows, want, &table)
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
	for _, args := range []string{"-keys 49 -tenants 10", "-tenants 0", "-dead 0", "-reps 0", "extra"} {
		if _, err := parseDashboard(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
