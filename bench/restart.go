package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// restartRate is the backlog per second of -time. A consumer must not exhaust it.
const restartRate = 15_000

// restartReport compares the start after a kill -9 with the start after a clean stop.
type restartReport struct {
	conditions

	Seconds float64          `json:"seconds"`
	Results []*restartResult `json:"results"`
}

type restartResult struct {
	Call   time.Duration `json:"call_ns"` // that the handler makes before its INSERT
	Clean  rates         `json:"clean"`
	Killed rates         `json:"killed"`
}

func measureRestarts(ctx context.Context, s addresses, o timedOptions) (*restartReport, error) {
	name := "ackafter_bench_" + randomName()
	d, err := makeDatabase(ctx, s.postgres, name)
	if err != nil {
		return nil, err
	}
	defer d.drop(ctx)
	r := &restartReport{Seconds: o.time.Seconds(), Results: []*restartResult{{}, {Call: 10 * time.Millisecond}}}
	if r.conditions, err = conditionsOf(ctx, d); err != nil {
		return nil, err
	}
	t, err := makeTopic(ctx, s.brokers, name, min(max(int(r.Seconds*restartRate), minEvents), maxEvents), bodySize, false)
	if err != nil {
		return nil, err
	}
	defer t.remove(ctx)
	for _, of := range r.Results {
		err := takeTurns([]*rates{&of.Clean, &of.Killed}, o.reps, func(way int) (float64, error) {
			return restart(ctx, d, t, childJob{Call: of.Call, For: o.time, Kill: way == 1})
		})
		if err != nil {
			return nil, err
		}
	}
	r.LoadAfter = load()
	return r, nil
}

// restart runs a consumer briefly, ends it, and returns the rate of the next one.
func restart(ctx context.Context, d *database, t *topic, next childJob) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*next.For+stepTimeout)
	defer cancel()
	if err := errors.Join(d.reset(ctx), d.settle(ctx)); err != nil {
		return 0, err
	}
	next.Pass, next.Postgres, next.Brokers = "single", d.url, t.brokers
	next.Topic, next.Group, next.Events = t.name, t.name+"-"+randomName(), t.events
	defer t.forget(ctx, next.Group)
	first := next
	first.For, next.Kill = next.For/10, false
	_, err := runChild(ctx, first)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && first.Kill && !exit.Exited() {
		err = nil
	}
	if err != nil {
		return 0, err
	}
	result, err := runChild(ctx, next)
	if err != nil {
		return 0, err
	}
	left, err := d.count(ctx, "inbox")
	if err == nil && (left.bookings != left.distinct || left.parked > 0 || left.distinct == t.distinct) {
		err = fmt.Errorf("%w, or the backlog of %d ran out: %+v", errWrong, t.distinct, left)
	}
	return float64(result.Seen) / next.For.Seconds(), err
}

// consumeFor consumes for of.For after the first commit, which leaves out the wait for
// Kafka to expel a killed member. It returns how often the handler ran.
func consumeFor(ctx context.Context, p pass, j *job, of *childJob) (runs int64, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	j.handler.call, j.sessionTimeout = of.Call, 6*time.Second
	ended := make(chan error, 1)
	go func() { ended <- p.consume(ctx, j) }()
	select {
	case <-j.meter.started:
	case err := <-ended:
		return 0, err
	}
	<-time.After(of.For)
	runs = j.meter.runs.Load()
	if self, err := os.FindProcess(os.Getpid()); of.Kill && err == nil {
		_ = self.Kill()
	}
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		return 0, err
	}
	return runs, nil
}

func (r *restartReport) writeJSON(w io.Writer) error { return writeJSON(w, r) }

func (r *restartReport) writeTable(w io.Writer) error {
	var b strings.Builder
	r.write(&b)
	fmt.Fprintf(&b, "new messages a second in the first %g s after a restart with a backlog\n\n", r.Seconds)
	const row = "%-22s %12s %14s %16s\n"
	fmt.Fprintf(&b, row, "handler", "clean stop", "after kill -9", "ratio")
	for _, of := range r.Results {
		fmt.Fprintf(&b, row, fmt.Sprintf("%v call, then insert", of.Call), whole(of.Clean.PerSecond), whole(of.Killed.PerSecond), times(of.Killed.Ratio)+" "+of.Killed.rangeText())
	}
	_, err := io.WriteString(w, b.String())
	return err
}
