package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// The limits of the flags. Fewer events finish too quickly to measure, and more do
// not fit into the memory of a small machine.
const (
	minEvents = 400
	maxEvents = 5_000_000
	maxRows   = 1_000_000_000
	maxReps   = 1000
)

// options are the flags.
type options struct {
	events  int
	reps    int
	only    []string // names of passes; none: all
	json    bool
	profile string        // folder for profiles; "": none
	file    string        // for the JSON, beside what is printed; "": none
	latency time.Duration // duration of each latency measurement; 0: none
	rtt     time.Duration // latency added to each round trip to PostgreSQL
	memory  bool

	onePartition bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	program := func() error { return command(ctx, os.Args[1:], os.Stdout, os.Stderr) }
	if description := os.Getenv(childVariable); description != "" {
		program = func() error { return consumeAsChild(ctx, description, os.Stdout) }
	}
	switch err := program(); {
	case err == nil, errors.Is(err, flag.ErrHelp):
	default:
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1)
	}
}

// command is the whole program: the table or the JSON goes to out, progress and
// the usage to messages.
func command(ctx context.Context, args []string, out, messages io.Writer) error {
	if len(args) > 0 {
		switch args[0] {
		case "backlog":
			return commandTimed(ctx, args[0], args[1:], out, messages, measureBacklog, scriptPostgres, scriptKafka)
		case "dashboard":
			return commandDashboard(ctx, args[1:], out, messages)
		case "http":
			return commandTimed(ctx, args[0], args[1:], out, messages, measureRequests, scriptPostgres)
		case "outbox":
			return commandOutbox(ctx, args[1:], out, messages)
		case "rolling":
			return commandTimed(ctx, args[0], args[1:], out, messages, measureRolling, scriptPostgres, scriptKafka)
		case "restart":
			return commandTimed(ctx, args[0], args[1:], out, messages, measureRestarts, scriptPostgres, scriptKafka)
		}
	}
	o, err := parse(args, messages)
	if err != nil {
		return err
	}
	scripts := []string{scriptPostgres, scriptKafka}
	for _, c := range choose(chains(), o.only) {
		if c.server != "" && !slices.Contains(scripts, c.server) {
			scripts = append(scripts, c.server)
		}
	}
	servers, stop, err := findServers(ctx, messages, scripts...)
	if err != nil {
		return err
	}
	defer stop()
	r, err := measure(ctx, servers, o, chains(), messages)
	if err != nil {
		return err
	}
	return output(r, o.json, o.file, out)
}

// printable is the outcome of a subcommand.
type printable interface {
	writeTable(w io.Writer) error
	writeJSON(w io.Writer) error
}

// output prints the table or the JSON, and writes the JSON into a file if one is
// named.
func output(p printable, asJSON bool, file string, out io.Writer) error {
	if file != "" {
		var b bytes.Buffer
		if err := p.writeJSON(&b); err != nil {
			return err
		}
		if err := os.WriteFile(file, b.Bytes(), 0o644); err != nil {
			return fmt.Errorf("-o: %w", err)
		}
	}
	if asJSON {
		return p.writeJSON(out)
	}
	return p.writeTable(out)
}
