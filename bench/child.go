package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// childJob says what a child process consumes.
type childJob struct {
	Pass             string
	Postgres         string
	Brokers          []string
	Topic, Group     string
	Events, Distinct int

	// For is how long to consume; 0: until the end of the topic.
	For time.Duration

	// Relay makes it drain an outbox into the topic instead.
	Relay bool
}

// childResult is what a child process prints.
type childResult struct {
	Seen int64
	Peak int64         // bytes
	Took time.Duration // by a relay
}

func runChild(ctx context.Context, of childJob) (result childResult, err error) {
	program, err := os.Executable()
	if err != nil {
		return childResult{}, fmt.Errorf("start the consumer: %w", err)
	}
	description, err := json.Marshal(of)
	if err != nil {
		return childResult{}, fmt.Errorf("start the consumer: %w", err)
	}
	command := exec.CommandContext(ctx, program)
	command.Env = append(os.Environ(), childVariable+"="+string(description))
	var out, problems bytes.Buffer
	command.Stdout, command.Stderr = &out, &problems
	if err := command.Run(); err != nil {
		return childResult{}, fmt.Errorf("the consumer: %w: %s", err, strings.TrimSpace(problems.String()))
	}
	if err := json.Unmarshal(out.Bytes(), &result); err != nil {
		return childResult{}, fmt.Errorf("the consumer's answer: %w", err)
	}
	return result, nil
}

// consumeAsChild runs the childJob that description holds as JSON, and prints
// its childResult.
func consumeAsChild(ctx context.Context, description string, out io.Writer) error {
	var of childJob
	if err := json.Unmarshal([]byte(description), &of); err != nil {
		return fmt.Errorf("read %s: %w", childVariable, err)
	}
	if of.Relay {
		return relayAsChild(ctx, &of, out)
	}
	_, p, ok := findPass(chains(), of.Pass)
	if !ok {
		return fmt.Errorf("%s: unknown contestant %q", childVariable, of.Pass)
	}
	config, err := pgxpool.ParseConfig(of.Postgres)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	config.MaxConns = workers + 2
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer pool.Close()
	t := openTopic(of.Brokers, of.Topic)
	defer t.close()
	t.events, t.distinct = of.Events, of.Distinct
	m := newMeter(of.Events)
	j := &job{topic: t, group: of.Group, pool: pool, meter: m}
	if of.For > 0 {
		runs, err := consumeFor(ctx, p, j, of.For)
		return errors.Join(err, json.NewEncoder(out).Encode(childResult{Seen: runs, Peak: peakMemory()}))
	}
	if err := p.consume(ctx, j); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(childResult{Seen: m.seen.Load(), Peak: peakMemory()})
}

// consumeFor consumes for d after the first commit. It returns how often the handler ran.
func consumeFor(ctx context.Context, p pass, j *job, d time.Duration) (runs int64, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- p.consume(ctx, j) }()
	select {
	case <-j.meter.started:
	case err := <-ended:
		return 0, err
	}
	<-time.After(d)
	runs = j.meter.runs.Load()
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		return 0, err
	}
	return runs, nil
}
