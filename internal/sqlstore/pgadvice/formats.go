package pgadvice

import (
	"context"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// AboutFormats finds the settings that keep the driver from reading times or bytes. They matter only if it gets results
// as text, as pgx does behind some poolers. So s must send queries as the store does.
func AboutFormats(ctx context.Context, s Scanner) Findings {
	var dateStyle, byteaOutput string
	if err := s.Scan(ctx, `select current_setting('DateStyle'), current_setting('bytea_output')`, nil, &dateStyle, &byteaOutput); err != nil {
		return nil // Advise meets the same error, and explains it.
	}
	isUnreadable := func(query string, dest any) bool { return s.Scan(ctx, query, nil, dest) != nil && ctx.Err() == nil }
	var l Findings
	l.Add(!strings.HasPrefix(dateStyle, "ISO") && isUnreadable(`select now()`, new(time.Time)),
		driver.SeverityError, "output_format", "DateStyle", dateStyle,
		"The driver cannot read times in this style, so duplicates, retries and the outbox fail.",
		"Add datestyle=ISO to the connection string, or set it for the service's role (alter role ... set datestyle = 'ISO').")
	l.Add(byteaOutput != "hex" && isUnreadable(`select 'a'::bytea`, new([]byte)),
		driver.SeverityError, "output_format", "bytea_output", byteaOutput,
		"The driver cannot read bytes in this format, so duplicates, retries and the outbox fail.",
		"Set it for the role (alter role ... set bytea_output = 'hex').")
	return l
}
