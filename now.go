package ackafter

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/applink"
)

// Now returns time.Now(), except under package apptest. There it returns the test's clock, which only Advance moves, if ctx comes
// from a handler or a request. Use it to compute the time of Job.At, or to compare a time with the present.
// It is safe for concurrent use.
func Now(ctx context.Context) time.Time { return applink.Now(ctx) }
