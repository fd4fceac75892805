package health

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// The codes of the findings. Only Code can be more than information, and it changes no exit code either: a check must
// not block a deployment after a failover.
const (
	LossCode      = "lost_commits"
	GrantCode     = "checkpoints_grant"
	migrationCode = "checkpoints_missing"
	unknownCode   = "lost_commits_unknown"
)

const (
	lossTables    = "inbox_checkpoints, inbox_losses"
	unlessIgnored = " A consumer with LostCommitsIgnore does not need that."
)

// GrantChecker is implemented by a driver.Checkpoints whose database can have privileges.
type GrantChecker interface {
	// MissingGrants returns what the role may not do, such as "insert on inbox_losses". It writes nothing.
	MissingGrants(ctx context.Context) ([]string, error)
}

// CheckLosses returns the stored reports of a consumer, or with "" of all, and findings about their tables. It returns no
// error, because everything else works without these tables.
func CheckLosses(ctx context.Context, store driver.Checkpoints, consumer string) (reports []driver.Loss, found []driver.Finding) {
	reports, err := store.Losses(ctx, consumer)
	switch {
	case errors.Is(err, context.Canceled):
		return nil, nil
	case errors.Is(err, driver.ErrSchemaVersion), errors.Is(err, driver.ErrNoSchema):
		return nil, []driver.Finding{{
			Code: migrationCode, Severity: driver.SeverityInfo, Setting: lossTables, Value: "migration 12 is missing",
			Meaning: "If a failover or a restore loses commits, consumers neither notice it nor read the messages again.",
			Advice:  "Run `ackafter migrate up`, and add the grants in docs/deploying.md." + unlessIgnored,
		}}
	case sqlstate.IsDenied(err):
		found = append(found, unknownFinding("this role may not read it", "Grant select on inbox_losses to the role."))
	case err != nil:
		found = append(found, unknownFinding(err.Error(), "See the error."))
	}
	return reports, append(found, grantFindings(ctx, store)...)
}

func unknownFinding(cause, advice string) driver.Finding {
	return driver.Finding{
		Code: unknownCode, Severity: driver.SeverityInfo, Setting: "inbox_losses", Value: cause,
		Meaning: "The stored reports of lost commits cannot be shown.", Advice: advice,
	}
}

func grantFindings(ctx context.Context, store driver.Checkpoints) []driver.Finding {
	checker, ok := store.(GrantChecker)
	if !ok {
		return nil
	}
	missing, _ := checker.MissingGrants(ctx) // Other checks report an outage or a read-only server.
	if len(missing) == 0 {
		return nil
	}
	return []driver.Finding{{
		Code: GrantCode, Severity: driver.SeverityInfo, Setting: "this connection", Value: "its role lacks " + strings.Join(missing, ", "),
		Meaning: "If a failover or a restore loses commits, a consumer with this role may neither report it nor read the messages again.",
		Advice:  fmt.Sprintf("Grant select, insert, update, delete on %s to the service's role.%s", lossTables, unlessIgnored),
	}}
}

// LossFindings returns a finding for each report. It is a warning if an operator has to act.
func LossFindings(reports []driver.Loss) (found []driver.Finding) {
	for _, l := range reports {
		f := driver.Finding{
			Code: LossCode, Severity: driver.SeverityWarning, Setting: "consumer " + l.Consumer, Value: lossEvent(&l),
			Meaning: "The " + lossHeadline(&l, len(l.Sources)) + ". " + lossMeaning(&l), Advice: lossAdvice(&l, reports, len(l.Checks)),
		}
		if l.Rewound {
			f.Severity = driver.SeverityInfo
		}
		found = append(found, f)
	}
	return found
}
