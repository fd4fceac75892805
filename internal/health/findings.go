package health

import (
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
)

// AcceptFindings lowers the findings that have one of the codes to the severity info, in place.
func AcceptFindings(found []driver.Finding, codes []string) {
	for i := range found {
		if f := &found[i]; f.Severity != driver.SeverityInfo && slices.Contains(codes, f.Code) {
			f.Advice = "Nothing: this " + string(f.Severity) + " was accepted."
			f.Severity = driver.SeverityInfo
		}
	}
}
