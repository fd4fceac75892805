package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/ackafter/ackafter/internal/cli"
)

// The exit codes. Scripts rely on them, so they must not change.
const (
	exitOK       = 0
	exitFailure  = 1
	exitUsage    = 2
	exitNotFound = 3
)

func exitCode(err error) int {
	var (
		usage    *cli.UsageError
		notFound *cli.NotFoundError
	)
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &notFound):
		return exitNotFound
	}
	return exitFailure
}

// printError writes err, prefixed with the command's path.
func printError(w io.Writer, path string, err error) {
	text := strings.ReplaceAll(strings.TrimSpace(err.Error()), "\t", "  ")
	program, command, _ := strings.Cut(path, " ")
	if command != "" {
		command += ": "
	}
	_, _ = fmt.Fprintf(w, "%s: %s%s\n", program, command, text)
	var usage *cli.UsageError
	if errors.As(err, &usage) {
		_, _ = fmt.Fprintf(w, "Run %q for help.\n", path+" --help")
	}
}
