package sqlite

import (
	"fmt"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

const definitions = `select sql from sqlite_master where type in ('trigger', 'view') and lower(tbl_name) = '%[1]s'
union all select '` + dialect.CascadesTo + `' || t.name from sqlite_master t, pragma_foreign_key_list(t.name) k
  where t.type = 'table' and lower(k."table") = '%[1]s'
  and (k.on_delete not in ('NO ACTION', 'RESTRICT') or k.on_update not in ('NO ACTION', 'RESTRICT'))
union all select '` + dialect.GeneratesID + `' from sqlite_master
  where type = 'table' and lower(name) = '%[1]s' and instr(lower(sql), 'without rowid') = 0`

func (sqlite) Definitions(name string) string { return fmt.Sprintf(definitions, name) }
