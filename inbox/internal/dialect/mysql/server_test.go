package mysql

import "testing"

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
