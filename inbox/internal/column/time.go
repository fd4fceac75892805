package column

import (
	"fmt"
	"time"
)

// Time scans a stored time as UTC: PostgreSQL's timestamptz, or SQLite's microseconds since 1970.
// NULL becomes the zero time.
type Time time.Time

// Scan implements sql.Scanner.
func (t *Time) Scan(v any) error {
	switch v := v.(type) {
	case nil:
		*t = Time{}
	case time.Time:
		*t = Time(v.UTC())
	case int64:
		*t = Time(time.UnixMicro(v).UTC())
	default:
		return fmt.Errorf("a time is stored as %T", v)
	}
	return nil
}
