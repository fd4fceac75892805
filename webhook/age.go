package webhook

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// tolerance is how far the time of a signature may be ahead, and by default how far behind.
const tolerance = 5 * time.Minute

// checkSeconds is checkAge for a number of seconds since 1970.
func checkSeconds(text string) error {
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return errors.New("the signature's timestamp is not a number of seconds")
	}
	return checkAge(time.Unix(seconds, 0), tolerance)
}

// checkTimestamp is checkAge for any format of HMAC.TimestampHeader. The unit needs no declaration, because a number
// is close to now in at most one.
func checkTimestamp(text string, maxAge time.Duration) error {
	if at, err := timestamp.Parse(text); err == nil {
		return checkAge(at, maxAge)
	}
	const secondsBelow, beyondMicros = 1e11, 1e17
	number, err := strconv.ParseFloat(text, 64)
	if isInRange := number >= 0 && number < beyondMicros; err != nil || !isInRange {
		return errors.New("the signature's timestamp is neither in RFC 3339 nor a time since 1970")
	}
	for number >= secondsBelow {
		number /= 1000
	}
	return checkAge(time.Unix(int64(number), 0), maxAge)
}

// checkAge rejects a signature that is too old, which could be a replay attack, or in the future.
func checkAge(signedAt time.Time, maxAge time.Duration) error {
	switch age := time.Since(signedAt); {
	case age > maxAge:
		return fmt.Errorf("signed %v ago: more than %v (is the clock right?)", age.Round(time.Second), maxAge)
	case age < -tolerance:
		return fmt.Errorf("signed %v from now: more than %v (is the clock right?)", -age.Round(time.Second), tolerance)
	}
	return nil
}

// nowLike returns the current time for Sign, in the format of the timestamp that it replaces. The default is seconds.
func nowLike(old string) string {
	const millisDigits, microsDigits = 13, 16
	now := time.Now()
	if _, err := timestamp.Parse(old); err == nil {
		return now.UTC().Format(time.RFC3339)
	}
	switch whole, _, _ := strings.Cut(old, "."); len(whole) {
	case millisDigits:
		return strconv.FormatInt(now.UnixMilli(), 10)
	case microsDigits:
		return strconv.FormatInt(now.UnixMicro(), 10)
	}
	return strconv.FormatInt(now.Unix(), 10)
}
