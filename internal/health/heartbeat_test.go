package health_test

import (
	"context"
	sqldriver "database/sql/driver"
	"log/slog"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
)

// interruptedRecorder stores each heartbeat. The stop comes before its response to the first.
type interruptedRecorder struct {
	stop   context.CancelFunc
	stored []driver.Instance
}

func (r *interruptedRecorder) Instances(context.Context, string) ([]driver.Instance, error) {
	return r.stored, nil
}

func (r *interruptedRecorder) SaveInstances(ctx context.Context, instances []driver.Instance, _ bool) error {
	r.stored = []driver.Instance{instances[0]}
	if r.stop(); ctx.Err() != nil {
		return sqldriver.ErrBadConn
	}
	return nil
}

func TestStopDuringTheFirstHeartbeatIsRecorded(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	recorder := &interruptedRecorder{stop: stop}
	heartbeat := &health.Heartbeat{
		Store: recorder, Log: slog.New(slog.DiscardHandler), DatabaseIsDown: func() bool { return false }, Failure: func() error { return nil },
		Describe: func(context.Context) []driver.Instance { return []driver.Instance{{Consumer: "billing"}} },
	}
	heartbeat.Run(ctx)
	if !recorder.stored[0].Stopped {
		t.Error("the instance still counts as live")
	}
}
