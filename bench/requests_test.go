package bench

import (
	"bytes"
	"regexp"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/servers"
)

func TestRequests(t *testing.T) {
	t.Parallel()
	r, err := measureRequests(t.Context(), addresses{postgres: servers.PostgresDurable(t)}, timedOptions{time: 50 * time.Millisecond, reps: 1})
	if err != nil {
		t.Fatal(err)
	}
	for i, of := range r.Results {
		if of.Name != requestWays[i].name || of.PerSecond <= 0 || of.Ratio <= 0 || len(of.Runs) != 1 {
			t.Errorf("result %+v", of)
		}
	}
	ratioAndRange := regexp.MustCompile(`\dx [\d.]+-[\d.]+   `)
	var table bytes.Buffer
	if err := r.writeTable(&table); err != nil || len(ratioAndRange.FindAllString(table.String(), -1)) != len(requestWays) {
		t.Errorf("table (error %v):\n%s", err, &table)
	}
}
