package inboxadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// webhookKey is the definition of webhook.Key, whose keys begin with the endpoint's path.
const webhookKey = "header:ackafter-endpoint,ackafter-event;v1"

// findEvents returns the keys of webhooks whose event id is the text. It reads all keys of those consumers.
func (s *keySearch) findEvents(ctx context.Context, limit int) (SearchResult, error) {
	result := SearchResult{Match: MatchEvent}
	consumers, err := s.admin.Consumers(ctx)
	if err != nil || s.impossible {
		return result, err
	}
	const rows = ` as i where i.consumer = $1 and substr(i.message_key, length(i.message_key) - length(cast($2 as text)) + 1) = $2 and `
	found := map[inbox.Key]FoundKey{}
	for _, c := range consumers {
		if c.KeyDefinition != webhookKey || s.Consumer != "" && s.Consumer != c.Name {
			continue
		}
		tenants := []string{`i.tenant = $3`} // Apart, so that each is a range of the primary key.
		if s.Tenant == "" {
			tenants = append(tenants, `i.tenant > $3`)
		}
		for _, tenant := range tenants {
			args := []any{c.Name, separator + s.Text, s.Tenant, limit}
			if err := s.admin.query(ctx, `select `+foundParked+` from @inbox_parked`+rows+tenant+` group by 1, 2, 3 limit $4`, scanParked(found), args...); err != nil {
				return result, err
			}
			if err := s.admin.query(ctx, `select `+foundKeys+` from @inbox`+rows+tenant+` limit $4`, scanKey(found), args...); err != nil {
				return result, err
			}
		}
	}
	result.Keys = inKeyOrder(found)
	result.Keys = result.Keys[:min(len(result.Keys), limit)]
	return result, nil
}

// The columns of a FoundKey in row i of inbox_parked and of inbox.
const (
	foundParked = `i.tenant, i.consumer, i.message_key, max(i.parked_at), count(*) filter (where i.state in ('retry', 'waiting')),
  count(*) filter (where i.state = 'dead'), count(*) filter (where i.state = 'discarded')`
	foundKeys = `i.tenant, i.consumer, i.message_key, i.status, i.processed_at`
)

func scanParked(found map[inbox.Key]FoundKey) func(sqlstore.Rows) error {
	return func(rows sqlstore.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, (*column.Time)(&k.At), &k.Pending, &k.Dead, &k.Discarded)
		found[k.Key] = k
		return err
	}
}

// scanKey follows scanParked.
func scanKey(found map[inbox.Key]FoundKey) func(sqlstore.Rows) error {
	return func(rows sqlstore.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, &k.Status, (*column.Time)(&k.At))
		parked := found[k.Key]
		k.Pending, k.Dead, k.Discarded = parked.Pending, parked.Dead, parked.Discarded
		found[k.Key] = k
		return err
	}
}

func inKeyOrder(found map[inbox.Key]FoundKey) []FoundKey {
	return slices.SortedFunc(maps.Values(found), func(a, b FoundKey) int { return sqlstore.Key(a.Key).Compare(sqlstore.Key(b.Key)) })
}
