package inbox

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// CheckWindow returns a finding if the broker of src keeps messages longer than a consumer keeps
// their keys. retention is Config.Retention: zero means DefaultRetention, and negative for ever.
// It finds nothing if src is not a broker.Keeper or does not know the broker's retention. An
// error means that it could not query the broker.
//
// The first Run of a consumer does this check itself. CheckWindow receives no messages and may be
// called concurrently.
func CheckWindow(ctx context.Context, retention time.Duration, src broker.Source) ([]Finding, error) {
	return checkWindow(ctx, retention, src, OutsideWindowDeadLetter)
}

func checkWindow(ctx context.Context, retention time.Duration, src broker.Source, outside OutsideWindowPolicy) ([]Finding, error) {
	keeper, ok := src.(broker.Keeper)
	if !ok {
		return nil, nil
	}
	keeps, err := keeper.Keeps(ctx)
	if err != nil {
		return nil, fmt.Errorf("inbox: compare the window with the source: %w", err)
	}
	if retention == 0 {
		retention = DefaultRetention
	}
	windowCoversBroker := keeps > 0 && keeps <= retention
	if retention < 0 || keeps == 0 || windowCoversBroker {
		return nil, nil
	}
	long := "for ever"
	if keeps > 0 {
		long = "for " + keeps.String()
	}
	f := Finding{
		Code: "window", Severity: SeverityInfo, Setting: "Config.Retention", Value: fmt.Sprintf("%v, the source keeps messages %s", retention, long),
		Meaning: "After a rewind or a long stop, messages can be redelivered when their keys are already purged. They are not recognized as replays; Config.OnOutsideWindow decides what happens to them.",
		Advice:  "Keep keys as long as the source keeps messages, or do not rewind further than the window (see ackafter replay plan).",
	}
	if outside == OutsideWindowProcess {
		f.Severity = SeverityWarning
		f.Meaning = "After a rewind or a long stop, messages can be redelivered when their keys are already purged. With this Config.OnOutsideWindow they run again."
	}
	return []Finding{f}, nil
}
