package replay

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// planKeys holds the definitions of a consumer's key functions.
type planKeys struct {
	current  string
	previous string // its Config.PreviousKey
	replaced string // an earlier one, whose keys it does not look for
}

// reportedKeys completes the stored definition from the reports of instances. The newest one, which is last, decides.
func reportedKeys(stored string, reports []driver.Instance) planKeys {
	for i, report := range slices.Backward(reports) {
		key := reportedValue(&report, "Key")
		previous := reportedValue(&report, "PreviousKey")
		isNewest := i == len(reports)-1
		if isNewest && (stored == key || stored == previous) {
			return planKeys{current: key, previous: previous}
		}
		if replaced := reportedValue(&report, "ReplacesKey"); replaced != "" && replaced != stored {
			return planKeys{current: stored, replaced: replaced}
		}
	}
	return planKeys{current: stored}
}

func reportedValue(report *driver.Instance, name string) string {
	for _, setting := range report.Settings {
		if value, ok := strings.CutPrefix(setting, name+"="); ok {
			return value
		}
	}
	return ""
}

func (k planKeys) notes() []string {
	switch {
	case k.previous != "":
		return []string{fmt.Sprintf("The key is changing. These counts are for the release that sets Config.PreviousKey to %s.", display.Printable(k.previous))}
	case k.replaced != "":
		return []string{fmt.Sprintf("WARNING: the key was %s before, and the consumer does not set Config.PreviousKey. "+
			"A message that was handled only under that key counts as new, and would run again.", display.Printable(k.replaced))}
	}
	return nil
}
