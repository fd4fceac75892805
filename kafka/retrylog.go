package kafka

import (
	"errors"
	"log/slog"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/adapter"
)

// newRetryLog returns a RetryLog that expects a rebalance, which any member can cause by joining.
func newRetryLog(log *slog.Logger, operation string) adapter.RetryLog {
	r := pkg.RetryLog(log, operation)
	r.Expected = func(err error) bool { return errors.Is(err, kafkago.RebalanceInProgress) }
	return r
}
