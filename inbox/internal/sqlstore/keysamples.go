package sqlstore

import (
	"context"
	"database/sql"
	"slices"
	"unicode/utf8"

	"github.com/ackafter/ackafter/internal/handling/keyform"
)

// sampleKeys is a keyform.Sampler. It reads the ends of two ranges of the primary key.
func (s *Store) sampleKeys(ctx context.Context, consumer string) ([]keyform.Sample, error) {
	return call(ctx, s, ofConsumer("sample keys", consumer), func(ctx context.Context) (samples []keyform.Sample, err error) {
		d := s.db.Dialect()
		enough := 2 // The first scope may be that without a tenant.
		if d.IsCitus() {
			enough = 1 // There, a search for more would read the whole table.
		}
		scopes, err := d.FindScopes(ctx, s.db.Read, "inbox", KeyRange{Consumer: consumer, To: string(utf8.MaxRune)}, enough)
		if err != nil {
			return nil, err
		}
		tenants := []string{""}
		if i := slices.IndexFunc(scopes, func(scope Scope) bool { return scope.Tenant != "" }); i >= 0 {
			tenants = append(tenants, scopes[i].Tenant)
		}
		const live = `select i.source from @inbox as i where i.tenant = $1 and i.consumer = $2 and not ` + IsExpired
		for _, tenant := range tenants {
			for _, end := range []string{` order by i.message_key limit 1`, ` order by i.message_key desc limit 1`} {
				sources, err := Query(ctx, s.db.Read, statement(live+end, tenant, consumer), func(source *sql.NullString) []any { return []any{source} })
				if err != nil {
					return nil, err
				}
				for _, source := range sources {
					samples = append(samples, keyform.Sample{HasTenant: tenant != "", Source: source.String})
				}
			}
		}
		return samples, nil
	})
}
