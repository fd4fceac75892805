package mysql

import (
	"context"
	"fmt"
	"strconv"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

var _ dialect.Settings = (*mysql)(nil)

// definitions finds only what the user may see, which takes the privileges TRIGGER and SHOW VIEW.
const definitions = `select cast(action_statement as binary) from information_schema.triggers
  where event_object_schema = database() and lower(event_object_table) = '%[1]s'
union all select cast(replace(view_definition, '(', ' ') as binary) from information_schema.views
  where table_schema = database() and lower(table_name) = '%[1]s'
union all select cast(routine_definition as binary) from information_schema.routines
  where routine_schema = database() and lower(routine_name) = '%[1]s'
union all select cast(concat('` + dialect.CascadesTo + `', table_name) as binary) from information_schema.referential_constraints
  where constraint_schema = database() and lower(referenced_table_name) = '%[1]s'
  and (delete_rule in ('CASCADE', 'SET NULL') or update_rule in ('CASCADE', 'SET NULL'))
union all select cast('` + dialect.GeneratesID + `' as binary) from information_schema.columns
  where table_schema = database() and lower(table_name) = '%[1]s' and instr(extra, 'auto_increment') > 0`

func (*mysql) Definitions(name string) string { return fmt.Sprintf(definitions, name) }

// SaveSetting copies the value on the server, where it keeps its type and collation.
func (*mysql) SaveSetting(ctx context.Context, read dialect.ReadTexts, name string, slot int) (string, error) {
	saved := "@ackafter_setting_" + strconv.Itoa(slot)
	_, err := read(ctx, "set "+saved+" = "+name)
	return "set " + name + " = " + saved, err
}
