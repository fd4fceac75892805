package mysql

import (
	"slices"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
)

func TestUnsupportedServers(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]server{
		"":       {"version": "10.11.19-MariaDB-0+deb12u1", "wsrep_on": "OFF"},
		"Galera": {"version": "10.11.19-MariaDB", "wsrep_on": "ON"},
		"TiDB":   {"version": "8.0.11-TiDB-v7.5.1"},
		"Vitess": {"version": "8.0.30-Vitess"},
	} {
		if got := s.unsupportedProduct(); got != want || s.isTooOld() {
			t.Errorf("%v: product %q, too old: %v", s, got, s.isTooOld())
		}
	}
	for _, version := range []string{"5.7.44-log", "10.6.1-MariaDB"} {
		if !(server{"version": version}).isTooOld() {
			t.Errorf("%s is not too old", version)
		}
	}
}

// These variables are global, so a test cannot change them on the shared server.
func TestCommitOrder(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		server server
		want   bool
	}{
		{server{"replica_parallel_workers": "4", "replica_preserve_commit_order": "OFF"}, true},
		{server{"slave_parallel_workers": "4", "slave_preserve_commit_order": "OFF"}, true},
		{server{"replica_parallel_workers": "4", "replica_preserve_commit_order": "ON"}, false},
		{server{"replica_parallel_workers": "1", "replica_preserve_commit_order": "OFF"}, false},
		{server{"slave_parallel_workers": "4"}, false}, // MariaDB
	} {
		found := test.server.judge(0, driver.AdviceRequest{})
		if got := slices.ContainsFunc(found, func(f driver.Finding) bool { return f.Code == "commit_order" }); got != test.want {
			t.Errorf("%v: reported: %v", test.server, got)
		}
	}
}
