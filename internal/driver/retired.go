package driver

import "time"

// RetiredAt is the last_seen_at of a retired name in inbox_consumers, and a stored format. Every release
// overwrites that column at its start, which brings the name back.
var RetiredAt = time.Unix(1, 0).UTC()

// IsRetired reports whether a name with this last_seen_at is retired.
func IsRetired(lastSeen time.Time) bool { return lastSeen.Equal(RetiredAt) }
