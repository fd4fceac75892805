package postgres

import (
	"context"
	"fmt"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

var _ dialect.Settings = (*postgres)(nil)

// definitions looks into other schemas only if the search_path has no such name. Views are rules.
const definitions = `with named as (select oid, pg_table_is_visible(oid) as visible from pg_class where lower(relname) = '%[1]s'),
t as (select oid from named where visible or not exists (select from named where visible))
select p.prosrc from t join pg_trigger g on g.tgrelid = t.oid and not g.tgisinternal join pg_proc p on p.oid = g.tgfoid
union all select pg_get_ruledef(r.oid) from t join pg_rewrite r on r.ev_class = t.oid
union all select '` + dialect.CascadesTo + `' || child.relname from t join pg_constraint k on k.confrelid = t.oid
  join pg_class child on child.oid = k.conrelid where k.confdeltype not in ('a', 'r') or k.confupdtype not in ('a', 'r')
union all select 'update ' || i.inhrelid::regclass from t join pg_inherits i on i.inhparent = t.oid
union all select prosrc from pg_proc where proname = '%[1]s' and pronamespace <> 'pg_catalog'::regnamespace
union all select '` + dialect.GeneratesID + `' from t join pg_attribute a on a.attrelid = t.oid
  left join pg_attrdef d on d.adrelid = t.oid and d.adnum = a.attnum
  where a.attidentity <> '' or strpos(pg_get_expr(d.adbin, d.adrelid), 'nextval(') > 0`

func (*postgres) Definitions(name string) string { return fmt.Sprintf(definitions, name) }

// SaveSetting needs no slot. A copy on the server would not survive a rollback to a savepoint.
func (*postgres) SaveSetting(ctx context.Context, read dialect.ReadTexts, name string, _ int) (string, error) {
	literal, err := read(ctx, "select quote_nullable(current_setting('"+name+"', true))")
	return "select set_config('" + name + "', " + strings.Join(literal, "") + ", true)", err
}
