package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

// rate is the time between two messages; zero is no limit.
type rate time.Duration

// parseRate parses "50/s", "100/m" or "20/h"; empty is no limit.
func parseRate(value string) (rate, error) {
	if value == "" {
		return 0, nil
	}
	number, per, _ := strings.Cut(value, "/")
	unit := map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour}[per]
	const most = 1_000_000
	n, err := strconv.Atoi(number)
	if err != nil || unit == 0 || n < 1 || n > most {
		return 0, usagef("--rate %q: must be a count from 1 to %d per second, minute or hour: 50/s, 100/m, 20/h", value, most)
	}
	return rate(unit / time.Duration(n)), nil
}

// batch returns the batch size: the messages of a tenth of a second.
func (r rate) batch() int {
	if r == 0 {
		return pageSize
	}
	return min(max(int(time.Second/10/time.Duration(r)), 1), pageSize)
}

// span is how long n messages take.
func (r rate) span(n int) time.Duration { return time.Duration(r) * time.Duration(n) }

// limiter spaces batches of messages according to --rate.
type limiter struct {
	p    *program
	rate rate
	next time.Time // when the next batch may start
}

// wait returns when a batch of n messages may start, or with ctx's error.
func (l *limiter) wait(ctx context.Context, n int) error {
	if d := l.next.Sub(l.p.clock()); d > 0 {
		if err := l.p.wait(ctx, d); err != nil {
			return err
		}
	}
	l.next = l.p.clock().Add(l.rate.span(n))
	return nil
}

// progressEvery is the time between two progress lines.
const progressEvery = 5 * time.Second

// progressTimer returns a function that reports whether a progress line is due.
func (p *program) progressTimer() func() bool {
	last := p.clock()
	return func() bool {
		due := !p.noProgress && p.clock().Sub(last) >= progressEvery
		if due {
			last = p.clock()
		}
		return due
	}
}

// sleep waits for d. It returns ctx's error if ctx ends first.
func sleep(ctx context.Context, d time.Duration) error {
	if !retry.Sleep(ctx, d) {
		return ctx.Err()
	}
	return nil
}
