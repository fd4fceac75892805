package names

import (
	"time"
)

// RetiredAt is the last_seen_at of a retired name in inbox_consumers, and a stored format. Every release
// overwrites that column at its start, which brings the name back.
var RetiredAt = time.Unix(1, 0).UTC()
