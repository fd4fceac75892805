package consume

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The topic settings that control retention.
const (
	CleanupPolicy = "cleanup.policy"
	RetentionTime = "retention.ms"
)

// Retention returns how long a topic with these settings keeps records; negative: for ever.
func Retention(values map[string]string) (time.Duration, error) {
	if policy, ok := values[CleanupPolicy]; ok && !strings.Contains(policy, "delete") {
		return -1, nil
	}
	n, err := strconv.ParseInt(values[RetentionTime], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", RetentionTime, err)
	}
	const most = int64(1<<63-1) / int64(time.Millisecond)
	if n < 0 || n > most {
		return -1, nil
	}
	return time.Duration(n) * time.Millisecond, nil
}
