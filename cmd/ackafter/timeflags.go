package main

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

// durationValue is a flag that timeinput.Duration reads.
type durationValue time.Duration

// durationFlag is FlagSet.DurationVar for a durationValue.
func durationFlag(flags *pflag.FlagSet, d *time.Duration, name string, value time.Duration, usage string) {
	*d = value
	flags.Var((*durationValue)(d), name, usage)
	if value == 0 {
		flags.Lookup(name).DefValue = "0" // The help then shows no default.
	}
}

func (v *durationValue) Set(text string) error {
	d, err := timeinput.Duration(text)
	*v = durationValue(d)
	return err
}

func (v *durationValue) String() string { return time.Duration(*v).String() }

func (v *durationValue) Type() string { return "duration" }

// parseTimeFlag parses a flag's value. An empty value means unset.
func parseTimeFlag(flag, value string) (timeinput.Time, error) {
	t, err := timeinput.Parse(value)
	if err != nil {
		return t, cli.Usagef("--%s %q: %w", flag, value, err)
	}
	return t, nil
}
