// Package findings accepts and logs findings for the consumer, the dashboard and the command.
package findings

import (
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
)

// Accept lowers the findings that have one of the codes to the severity info, in place.
func Accept(found []driver.Finding, codes []string) {
	for i := range found {
		if f := &found[i]; f.Severity != driver.SeverityInfo && slices.Contains(codes, f.Code) {
			f.Advice = "Nothing: this " + string(f.Severity) + " was accepted."
			f.Severity = driver.SeverityInfo
		}
	}
}
