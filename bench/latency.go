package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

const (
	// scheduledHeader says when a message should have been sent, in nanoseconds
	// since 1970. A sender that falls behind does not change it, so that the
	// sender's own delay counts as latency too.
	scheduledHeader = "scheduled"
	// warmUp is not counted: groups form, connections are made, plans are cached.
	warmUp = 4 * time.Second
	// part divides the hand-written loop's maximum rate to give the rate at which
	// latency is measured.
	part = 4
)

// latencyPasses are the passes whose latency is measured.
var latencyPasses = []string{"loop", "single", "batch"}

// latencyFigures is the latency of one pass in one repetition.
type latencyFigures struct {
	P50  float64
	P99  float64
	Max  float64
	Rate float64 // at which messages were sent
}

// latencyResult is the latency of one pass in all repetitions.
type latencyResult struct {
	Name   string
	Title  string
	Median latencyFigures
	// Ratio is the median, over the repetitions, of the p99 divided by that of the
	// hand-written loop in the same repetition.
	Ratio float64
	Runs  []latencyFigures
}

// measureLatency sends messages at a fraction of the hand-written loop's rate to
// one contestant after another.
func (b *bench) measureLatency(ctx context.Context, contestants []chain, r *report) error {
	loop := r.result("loop")
	if b.latency <= 0 || loop == nil {
		return nil
	}
	var chosen []string
	for _, name := range latencyPasses {
		if _, p, ok := findPass(contestants, name); ok && r.result(name) != nil {
			chosen = append(chosen, name)
			r.Latency = append(r.Latency, &latencyResult{Name: p.name, Title: p.title})
		}
	}
	var rates []float64
	for _, f := range loop.Runs {
		rates = append(rates, f.PerSecond)
	}
	rate := median(rates) / part
	for rep := range b.reps {
		for i := range chosen {
			n := (rep + i) % len(chosen)
			c, p, _ := findPass(contestants, chosen[n])
			var f latencyFigures
			err := b.retryOnWrongEffects(c, r, func() (err error) {
				f, err = b.latencyPass(ctx, c, p, rate)
				return err
			})
			if err != nil {
				return fmt.Errorf("latency of %s, repetition %d: %w", p.name, rep+1, err)
			}
			r.Latency[n].Runs = append(r.Latency[n].Runs, f)
			fmt.Fprintf(b.messages, "bench: %d/%d %-12s p50 %.1f ms, p99 %.1f ms at %.0f msg/s\n", rep+1, b.reps, p.name, f.P50, f.P99, rate)
		}
	}
	return nil
}

// latencyPass runs one pass while its messages are sent.
func (b *bench) latencyPass(ctx context.Context, c chain, p pass, rate float64) (f latencyFigures, err error) {
	events := max(int(rate*(warmUp+b.latency).Seconds()), minEvents)
	messages, distinct, err := generate(events, bodySize)
	if err != nil {
		return latencyFigures{}, err
	}
	t, err := makeEmptyTopic(ctx, b.topic.brokers, b.topic.name+"-latency-"+randomName())
	if err != nil {
		return latencyFigures{}, err
	}
	defer t.remove(ctx)
	t.events, t.distinct = events, distinct
	if err := b.database.reset(ctx); err != nil {
		return latencyFigures{}, err
	}
	sending, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var sender sync.WaitGroup
	var once sync.Once
	j, err := b.runPass(sending, c, p, t, func(j *job) {
		j.begin = func() {
			once.Do(func() {
				started := time.Now()
				j.meter.mu.Lock()
				j.meter.counted = started.Add(warmUp)
				j.meter.mu.Unlock()
				sender.Go(func() {
					if err := t.send(sending, messages, started, rate); err != nil {
						cancel(err)
					}
				})
			})
		}
	})
	if err != nil {
		cancel(err)
	}
	sender.Wait()
	if err != nil {
		return latencyFigures{}, err
	}
	return newLatencyFigures(j.meter.latencies, rate)
}

func newLatencyFigures(latencies []time.Duration, rate float64) (latencyFigures, error) {
	if len(latencies) == 0 {
		return latencyFigures{}, errors.New("no message was counted")
	}
	sorted := slices.Sorted(slices.Values(latencies))
	at := func(part float64) float64 {
		return float64(sorted[int(part*float64(len(sorted)-1))].Microseconds()) / 1e3
	}
	return latencyFigures{P50: at(0.5), P99: at(0.99), Max: at(1), Rate: rate}, nil
}

// send sends each message at its scheduled time for the given rate, without
// waiting for the broker to confirm earlier ones.
func (t *topic) send(ctx context.Context, messages []kafka.Message, started time.Time, rate float64) error {
	w := t.writer()
	var mu sync.Mutex
	var failed error
	w.Async, w.BatchTimeout = true, time.Millisecond
	w.Completion = func(_ []kafka.Message, err error) {
		mu.Lock()
		defer mu.Unlock()
		failed = errors.Join(failed, err)
	}
	err := t.pace(ctx, w, messages, started, rate)
	err = errors.Join(err, w.Close())
	mu.Lock()
	defer mu.Unlock()
	if err = errors.Join(err, failed); err != nil {
		return fmt.Errorf("send to %s: %w", t.name, err)
	}
	return nil
}

func (t *topic) pace(ctx context.Context, w *kafka.Writer, messages []kafka.Message, started time.Time, rate float64) error {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for sent := 0; sent < len(messages); {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		due := min(len(messages), int(time.Since(started).Seconds()*rate)+1)
		if due <= sent {
			continue
		}
		for i := sent; i < due; i++ {
			at := started.Add(time.Duration(float64(i) / rate * float64(time.Second)))
			messages[i].Headers = []kafka.Header{{Key: scheduledHeader, Value: strconv.AppendInt(nil, at.UnixNano(), 10)}}
		}
		if err := w.WriteMessages(ctx, messages[sent:due]...); err != nil {
			return err
		}
		sent = due
	}
	return nil
}

// scheduledAt reads the header of a message; the zero time when there is none.
func scheduledAt(headers []kafka.Header) time.Time {
	for _, h := range headers {
		if h.Key == scheduledHeader {
			return scheduledIn(string(h.Value))
		}
	}
	return time.Time{}
}

func scheduledIn(value string) time.Time {
	if value == "" {
		return time.Time{}
	}
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(0, n)
}

// concludeLatency computes the medians and ratios of the runs.
func (r *report) concludeLatency() {
	for _, of := range r.Latency {
		over := func(value func(latencyFigures) float64) float64 {
			var values []float64
			for _, f := range of.Runs {
				values = append(values, value(f))
			}
			return median(values)
		}
		of.Median = latencyFigures{
			P50:  over(func(f latencyFigures) float64 { return f.P50 }),
			P99:  over(func(f latencyFigures) float64 { return f.P99 }),
			Max:  over(func(f latencyFigures) float64 { return f.Max }),
			Rate: over(func(f latencyFigures) float64 { return f.Rate }),
		}
		var ratios []float64
		for i, f := range of.Runs {
			ratios = append(ratios, f.P99/r.Latency[0].Runs[i].P99) // The first is the loop.
		}
		of.Ratio = median(ratios)
	}
}
