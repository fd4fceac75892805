package pgadvice

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// The checks in this file read only the inbox's tables, so they serve every database. Their queries are
// templates, and expand is sqlstore.Dialect.Expand.

// renamed finds each consumer that began after another one with the same sources and key definition
// had stopped, while the old keys have not expired. A rolling deployment may run both for 10 minutes.
const renamed = `select {json-objects 'old', {text x.old}, 'new', {text x.new}, 'ago', x.ago} from (
select o.consumer as old, n.consumer as new, {micros {now} - o.seen} as ago
from (select c.*, {greatest c.last_seen_at,
    coalesce((select max(r.beat_at) from @inbox_runs r where r.consumer = c.consumer), c.last_seen_at)} as seen
  from @inbox_consumers c) o
join @inbox_consumers n on n.consumer <> o.consumer and n.key_definition = o.key_definition
  and n.first_seen_at > o.first_seen_at and n.first_seen_at > o.seen - {interval 10 * 60 * 1000000}
where (cast($1 as text) = '' or n.consumer = $1) and o.last_seen_at <> {time cast($2 as bigint)}
  and (o.retention_us is null or o.seen > {now} - {interval o.retention_us})
  and not exists (select 1 from @inbox_runs r where r.consumer = o.consumer and r.beat_at > {now} - {interval 60 * 1000000})
  and exists (select 1 from @inbox_horizons a join @inbox_horizons b on b.source = a.source
    where a.consumer = o.consumer and b.consumer = n.consumer and a.source <> '')
order by o.consumer, n.consumer limit 20) x`

// Renamed warns of consumers that seem to have been renamed.
func Renamed(ctx context.Context, s Scanner, expand func(string) string, r driver.AdviceRequest) (Findings, error) {
	var text string
	if err := s.Scan(ctx, expand(renamed), []any{r.Consumer, driver.RetiredAt.UnixMicro()}, &text); err != nil {
		return nil, err
	}
	var pairs []struct {
		Old string `json:"old"`
		New string `json:"new"`
		Ago int64  `json:"ago"` // microseconds since the old one was seen
	}
	if err := json.Unmarshal([]byte(text), &pairs); err != nil {
		return nil, fmt.Errorf("read the names of consumers: %w", err)
	}
	var found Findings
	for _, n := range pairs {
		ago := (time.Duration(n.Ago) * time.Microsecond).Round(time.Second)
		found = append(found, driver.Finding{
			Code: "renamed", Severity: driver.SeverityWarning, Setting: "consumer " + n.New, Value: fmt.Sprintf("%s was last seen %v ago", n.Old, ago),
			Meaning: fmt.Sprintf("%q reads what %q read, and began when that one ended. If it is the same consumer with a new name, redelivered messages run again, because the name is part of every key.", n.New, n.Old),
			Advice:  "Carry the keys over: docs/deploying.md, Renaming a consumer. If they are different consumers, run `ackafter consumer retire` on the old one, or wait until its keys expire.",
		})
	}
	return found, nil
}

const (
	// overdueAfter is how long a parked message may be due without a warning.
	overdueAfter = 5 * time.Minute
	// maxOverdue limits the count.
	maxOverdue = 1000
)

const countOverdue = `select count(*) from (select 1 from @inbox_parked where consumer = $1 and state = 'retry'
  and coalesce(next_attempt_at, parked_at) < {now} - {interval $2} and (lease_until is null or lease_until < {now}) limit $3) x`

// Overdue warns of parked messages that should have run long ago. It skips a consumer that is starting.
func Overdue(ctx context.Context, s Scanner, expand func(string) string, r driver.AdviceRequest) (Findings, error) {
	if r.Consumer == "" || r.Starting {
		return nil, nil
	}
	var n int
	if err := s.Scan(ctx, expand(countOverdue), []any{r.Consumer, overdueAfter.Microseconds(), maxOverdue}, &n); err != nil {
		return nil, err
	}
	value := fmt.Sprintf("%d due", n)
	if n >= maxOverdue {
		value += " or more"
	}
	var l Findings
	l.Add(n > 0, driver.SeverityWarning, "parked_overdue", "inbox_parked", value,
		fmt.Sprintf("Parked messages have been due for more than %v, and nobody runs them.", overdueAfter),
		"Make sure that processes of the consumer run, that their database is not paused, and that Parking.Poll is not negative in all of them.")
	return l, nil
}
