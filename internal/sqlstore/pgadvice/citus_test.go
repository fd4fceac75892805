package pgadvice_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
)

// fakeCluster has the states that a test cannot bring about on a shared cluster. The command's tests check a real one.
type fakeCluster struct {
	layout    string // members of the JSON object that describes the cluster, which replace the defaults
	worker    string // the same for the settings of the only worker
	down      bool
	layoutErr error
	workerErr error
}

func (c fakeCluster) answer(sql string) (string, error) {
	switch {
	case strings.Contains(sql, "run_command_on_workers"):
		result, err := json.Marshal(`{"version": 150000, "prepared": 200, "now": 100000000` + c.worker + `}`)
		return fmt.Sprintf(`[{"name": "w:1", "success": %t, "result": %s, "before": 99000000, "after": 101000000}]`, !c.down, result), errors.Join(err, c.workerErr)
	case strings.Contains(sql, "pg_dist_partition"):
		return `{"coordinator": true, "workers": 1, "colocated": 1, "tables": [{"name": "inbox", "kind": "distributed", "column": "tenant"}]` + c.layout + `}`, c.layoutErr
	}
	return fmt.Sprintf(`{"version": 150000, "now": %d, "citus": "13.2-1"}`, time.Now().UnixMicro()), nil
}

func TestFindingsOfCluster(t *testing.T) {
	t.Parallel()
	store := pgadvice.Store{Distributed: []string{"inbox"}}
	const plain = `, "colocated": 0, "tables": [{"name": "inbox", "kind": "not a Citus table"}]`
	for c, want := range map[fakeCluster]string{
		{}:                                      "",
		{layout: `, "coordinator": false`}:      "error citus_node pg_dist_local_group",
		{layout: plain, down: true}:             "",
		{layout: plain + `, "apart": 1`}:        "error citus_undistributed inbox",
		{layout: `, "colocated": 0`}:            "warning citus_colocation inbox",
		{layout: `, "apart": 9`}:                "info citus_colocation inbox",
		{layoutErr: stateError("42501")}:        "warning citus_unchecked citus tables",
		{workerErr: stateError("57014")}:        "warning citus_unchecked citus workers",
		{down: true}:                            "error citus_unreachable worker w:1",
		{worker: `, "fsync": "off"`}:            "error fsync fsync on worker w:1",
		{worker: `, "full_page_writes": "off"`}: "error full_page_writes full_page_writes on worker w:1",
		{worker: `, "prepared": 0`}:             "error citus_prepared max_prepared_transactions on worker w:1",
		{worker: `, "autovacuum": "off"`}:       "warning autovacuum autovacuum on worker w:1",
		{worker: `, "transaction": 1000`}:       "warning transaction_timeout transaction_timeout on worker w:1",
		{worker: `, "idle": 31000`}:             "",
		{worker: `, "now": 104000000`}:          "",
		{worker: `, "now": 110000000`}:          "warning clock clock_timestamp() on worker w:1",
	} {
		found, err := pgadvice.Advise(t.Context(), scripted(c.answer), store, driver.AdviceRequest{HandlerTimeout: 30 * time.Second}, pgadvice.Pooler{})
		var got []string
		for _, f := range slices.DeleteFunc(found, func(f driver.Finding) bool { return f.Code == "citus" }) {
			got = append(got, fmt.Sprint(f.Severity, " ", f.Code, " ", f.Setting))
		}
		if err != nil || strings.Join(got, "; ") != want {
			t.Errorf("%+v: %q, %v; want %q", c, got, err, want)
		}
	}
	if _, err := pgadvice.Advise(t.Context(), scripted(fakeCluster{workerErr: errGone}.answer), store, driver.AdviceRequest{}, pgadvice.Pooler{}); !errors.Is(err, errGone) {
		t.Errorf("with a lost connection: %v", err)
	}
}

func TestOneStatementWithoutExtension(t *testing.T) {
	t.Parallel()
	sent := 0
	_, err := pgadvice.Advise(t.Context(), scripted(func(string) (string, error) {
		sent++
		return `{"version": 150000, "citus": null}`, nil
	}), pgadvice.Store{}, driver.AdviceRequest{}, pgadvice.Pooler{})
	if err != nil || sent != 1 {
		t.Errorf("%d statements, %v", sent, err)
	}
}
