package sqlstore

import (
	"fmt"
	"math/bits"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// maxRowsLog2 limits an INSERT to 64 rows. Each statement has a power of two, so that only a few texts are cached and prepared.
const maxRowsLog2 = 6

// IsUntried reports whether p is a new row for a message that has not run, is due at once and has no lane. Nothing else in
// the transaction depends on such a row, so a batch collects them, and writes them with its commit.
func IsUntried(p *driver.Parked) bool {
	isNew := p.Reason == driver.ReasonStored && p.Lease.ID == 0 && p.Attempts == 0 && p.Error == "" && p.Failure == ""
	isDue := p.State == driver.ParkedRetry && p.After <= 0 && p.Lane == ""
	return isNew && isDue && isPlainTime(p.Message.Time) && isPlainTime(p.EventTime)
}

// isPlainTime reports whether every driver can send t as an argument.
func isPlainTime(t time.Time) bool {
	const firstYear, lastYear = 1970, 9999
	return t.IsZero() || t.UTC().Year() >= firstYear && t.UTC().Year() <= lastYear
}

// ParkUntried returns the statements that insert rows in their order.
func (d *Dialect) ParkUntried(rows []driver.Parked) []Statement {
	if len(rows) == 0 {
		return nil
	}
	all := d.WithPark(&rows[0])
	if len(rows) == 1 {
		return append(all, Park(&rows[0]))
	}
	for len(rows) > 0 {
		log2 := min(bits.Len(uint(len(rows)))-1, maxRowsLog2)
		if d.Embedded { // SQLite has no round trips to save, and its driver binds arguments in quadratic time.
			log2 = min(log2, 2)
		}
		args := make([]any, 0, untriedArgs<<log2)
		for i := range 1 << log2 {
			args = appendUntried(args, &rows[i])
		}
		all = append(all, statement(insertUntried()[log2], args...))
		rows = rows[1<<log2:]
	}
	return all
}

const untriedArgs = 13

func appendUntried(args []any, p *driver.Parked) []any {
	timeOrNull := func(t time.Time) any {
		if t.IsZero() {
			return nil
		}
		return t.UTC().Truncate(time.Microsecond)
	}
	m := p.Message
	key := StoredKey(p.Key)
	return append(args, key.Tenant, key.Consumer, key.MessageKey, NotNull(p.Fingerprint), Text(m.ID), Text(m.Source), Position(m.Position),
		m.Key, column.EncodeHeaders(m.Headers), m.Body, timeOrNull(m.Time), timeOrNull(p.EventTime), Text(p.Worker))
}

// insertUntried returns the templates for 1, 2, 4 and more rows. They lack the expressions of insertParked, which
// PostgreSQL takes longer to plan than to insert the rows.
var insertUntried = sync.OnceValue(func() (templates []string) {
	values := make([]string, 1<<maxRowsLog2)
	for row := range values {
		var parameters strings.Builder
		for n := range untriedArgs {
			fmt.Fprintf(&parameters, "$%d, ", row*untriedArgs+n+1)
		}
		values[row] = "(" + parameters.String() + "'retry', '" + string(driver.ReasonStored) + "', '', {now}, {now}, {now})"
	}
	for log2 := range maxRowsLog2 + 1 {
		templates = append(templates, `insert into @inbox_parked (tenant, consumer, message_key, fingerprint, message_id, source, position,
  broker_key, headers, body, message_time, event_time, worker, state, reason, error, next_attempt_at, parked_at, updated_at)
values `+strings.Join(values[:1<<log2], ",\n")+`
on conflict (tenant, consumer, message_key, fingerprint) do nothing`)
	}
	return templates
})
