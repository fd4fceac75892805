package display

import (
	"strconv"
	"strings"
)

// QuotedList quotes each text, and joins them with commas.
func QuotedList[S ~string](all []S) string {
	quoted := make([]string, len(all))
	for i := range all {
		quoted[i] = strconv.Quote(string(all[i]))
	}
	return strings.Join(quoted, ", ")
}
