package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// tools/test-released runs a release's tests of the command in the release's own tree, and lets them execute today's
// code as a process. So they depend on no private name of today's code.

const (
	// otherBinary names the test binary that runs the command lines.
	otherBinary = "ACKAFTER_TEST_OTHER_BINARY"
	// asPinnedProgram is a value of asProgram. The program then looks at the database at the time pinned.
	asPinnedProgram = "pinned"
)

// programPath returns the test binary that asProgram turns into the program.
func programPath() string { return cmp.Or(os.Getenv(otherBinary), os.Args[0]) }

// usesOtherBinary is false for a command line that needs a hook inside the process. Only today's tests check those.
func (term *terminal) usesOtherBinary(ctx context.Context, args []string) bool {
	switch term.stdin.(type) {
	case nil, *strings.Reader, *bytes.Reader, *bytes.Buffer:
	default: // It reacts to the command's reads, or never ends.
		return false
	}
	needsHook := term.interactive || term.watch != nil || term.clock != nil || ctx.Err() != nil
	hasNUL := strings.ContainsRune(strings.Join(args, ""), 0) // No process can get such an argument.
	return os.Getenv(otherBinary) != "" && !needsHook && !hasNUL
}

// runOtherProgram is runOtherBinary by the real clock.
func runOtherProgram(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return runOtherBinary(ctx, args, map[string]string{asProgram: "1"}, stdin, stdout, stderr)
}

// runOtherBinary returns the exit code. It interrupts the process when ctx ends.
func runOtherBinary(ctx context.Context, args []string, env map[string]string, stdin io.Reader, stdout, stderr io.Writer) int {
	command := exec.CommandContext(ctx, programPath(), args...)
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "ACKAFTER_") })
	command.Env = append(command.Env, asProgram+"="+asPinnedProgram)
	for name, value := range env {
		command.Env = append(command.Env, name+"="+value)
	}
	command.Stdin = stdin
	command.Stdout = stdout
	command.Stderr = stderr
	command.Cancel = func() error { return command.Process.Signal(os.Interrupt) }
	command.WaitDelay = time.Minute
	err := command.Run()
	if _, hasExited := errors.AsType[*exec.ExitError](err); err != nil && !hasExited && ctx.Err() == nil {
		_, _ = fmt.Fprintln(stderr, "run the other binary:", err)
		return -1
	}
	return command.ProcessState.ExitCode()
}
