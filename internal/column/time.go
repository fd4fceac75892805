package column

import (
	"fmt"
	"strconv"
	"time"
)

// Time scans a stored time as UTC: PostgreSQL's timestamptz, or microseconds since 1970.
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
	case []byte:
		micros, err := strconv.ParseInt(string(v), 10, 64)
		*t = Time(time.UnixMicro(micros).UTC())
		return err
	default:
		return fmt.Errorf("a time is stored as %T", v)
	}
	return nil
}
