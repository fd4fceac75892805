package sqlstore

import (
	"slices"

	"github.com/ackafter/ackafter/internal/column"
)

// SkipReason is the text of the reason that Skips stored for row i of table inbox, or NULL.
const SkipReason = `{skipped i.result_meta}`

// Skips collects the skipped keys of a batch, see driver.Batch.
type Skips []skipped

// skipped is one statement. Citus can route it, because it has one tenant.
type skipped struct {
	tenant, consumer, reason string
	keys                     []string
}

// Add notes a key of the batch.
func (s *Skips) Add(k Key, reason string) {
	i := slices.IndexFunc(*s, func(g skipped) bool { return g.tenant == k.Tenant && g.consumer == k.Consumer && g.reason == reason })
	if i < 0 {
		i = len(*s)
		*s = append(*s, skipped{tenant: k.Tenant, consumer: k.Consumer, reason: reason})
	}
	(*s)[i].keys = append((*s)[i].keys, k.MessageKey)
}

// Statements returns the writes that store the reasons.
func (s Skips) Statements() (writes []Statement) {
	const set = `update @inbox as i {force-index primary} set result_meta = {json $4} where `
	const isListed = `{found-by from {list $3 k text} as t cross join lateral (
  select ctid from @inbox where tenant = $1 and consumer = $2 and message_key = t.k offset 0) as f}
{filter i.tenant = $1 and i.consumer = $2 and i.message_key {in-texts $3}} {replan}`
	for _, g := range s {
		meta := jsonText(map[string]string{"skipped": column.Text(g.reason, maxText)})
		if len(g.keys) == 1 {
			writes = append(writes, statement(set+IsKey, g.tenant, g.consumer, g.keys[0], meta))
			continue
		}
		writes = append(writes, statement(set+isListed,
			g.tenant, g.consumer, List(g.keys, func(k string) []any { return []any{k} }), meta))
	}
	return writes
}
