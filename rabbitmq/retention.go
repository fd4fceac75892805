package rabbitmq

import (
	"context"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
)

var (
	_ broker.Keeper = (*Source)(nil)
	_ broker.Lender = (*Source)(nil)
)

// Keeps implements broker.Keeper. It returns x-message-ttl, or a stream's x-max-age, from
// Config.Declare. The broker would have rejected the declaration if the queue had another value.
// Without that argument it returns zero, because AMQP does not report a queue's arguments. Nor does it
// report a policy, which may set a shorter time. Keeps makes no request.
func (s *Source) Keeps(context.Context) (time.Duration, error) {
	d := s.cfg.Declare
	switch {
	case d == nil:
		return 0, nil
	case d.Type == QueueStream:
		age, _ := d.Arguments["x-max-age"].(string)
		return maxAge(age), nil
	}
	return ttl(d.Arguments["x-message-ttl"]), nil
}

// Lends implements broker.Lender. It returns Config.AckTimeout, because the broker does not report its
// own.
func (s *Source) Lends() time.Duration { return max(s.cfg.AckTimeout, 0) }

// ttl reads a number of milliseconds, of any type that an argument may have.
func ttl(argument any) time.Duration {
	switch v := reflect.ValueOf(argument); {
	case v.CanInt():
		return time.Duration(v.Int()) * time.Millisecond
	case v.CanUint():
		return time.Duration(v.Uint()) * time.Millisecond //nolint:gosec // G115: the broker takes no such numbers.
	}
	return 0
}

// maxAge parses a stream's age limit, such as "7D". It returns zero for an invalid one.
func maxAge(text string) time.Duration {
	const day = 24 * time.Hour
	for unit, d := range map[string]time.Duration{"Y": 365 * day, "M": 30 * day, "D": day, "h": time.Hour, "m": time.Minute, "s": time.Second} {
		if number, ok := strings.CutSuffix(text, unit); ok {
			n, err := strconv.ParseUint(number, 10, 16)
			if err != nil {
				return 0
			}
			return time.Duration(n) * d
		}
	}
	return 0
}
