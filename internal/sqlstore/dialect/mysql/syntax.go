package mysql

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

var syntax = sqlstore.Syntax{
	Name: "mysql", Macros: macros, List: list, Respell: respell, Bind: bind, Replace: replacements, FindInLanes: findInLanes,
	ConstantRanges: true,
}

var macros = map[string]string{
	// The other ways to read the clock depend on the session's time zone.
	"now":       `timestampdiff(microsecond, '1970-01-01', utc_timestamp(6))`,
	"start":     `{now}`,
	"infinity":  `9223372036854775807`,
	"-infinity": `-9223372036854775808`,
	"interval":  `cast(ARG as signed)`, // A sum with a plain NULL would have a floating-point type.
	"time":      `(ARG)`, "micros": `(ARG)`, "utc": `(ARG)`,
	"interval-number": `(ARG - $1) div $2`,

	"empty":        `_binary''`,
	"bytes":        `cast(ARG as binary)`,
	"bytewise":     `ARG`,
	"of-timer":     `ARG`,
	"of-message":   `ARG`,
	"unhex":        `unhex(ARG)`,
	"strpos":       `instr(ARG)`,
	"text":         `convert(ARG using utf8mb4)`,
	"json":         `ARG`,
	"skipped":      `{bytes json_unquote(json_extract({text ARG}, '$.skipped'))}`,
	"json-objects": `{bytes {text coalesce(json_arrayagg(json_object(ARG)), json_array())}}`,

	"no-lane": `p.lane_state = 0`, "has-lane": `p.lane_state = 1`, "in-lanes": `ARG.lane_state = 1`, "is-lane": `= ARG`,
	"dead-in-lanes": `ARG.lane_state = 2`, "due-at": `p.due_at`, "died-at": `p.died_at`, "held-lane": `h.held_lane`,

	// The upper bits of uuid_short() hold the time of the server's start. Reading Uptime would need performance_schema.
	"server": `concat_ws(' ', @@hostname, @@port, @@server_id, uuid_short() >> 24)`,

	// Each server reads one of the two comments, and rejects NOWAIT after the other's words.
	"share":    `/*!80000 for share */ /*M! lock in share mode */`,
	"latest":   `{share}`,
	"lock":     `for update`,
	"try-lock": `for update skip locked`,

	"in": `in (ARG)`, "in-ids": `in (...ARG)`, "in-texts": `in (...ARG)`, "in-times": `in (...ARG)`,
	"indexed-by": `force index (ARG)`, "force-index": `force index (ARG)`, "outbox-by-id": `force index (primary)`,
	"by-consumer":   `tenant, consumer`,
	"started-steps": `@inbox_steps`,
	// Ends a derived table that has to be read before the statement's write, and not merged into it.
	"materialize": `limit 18446744073709551615`,

	"filter":      `(ARG)`,
	"found-by":    ``,
	"replan":      ``,
	"limit":       `limit ARG`,
	"join-inbox":  `straight_join @inbox as i force index (primary) on ARG`,
	"join-parked": `straight_join @inbox_parked as p on ARG`,
	"join-steps":  `straight_join @inbox_steps as s force index (primary) on ARG`,

	"alone":          `ARG`,
	"undo-savepoint": `rollback to savepoint ARG`,
	"read-by-index":  ``,
	"end-if-idle":    ``, // see ownIdleTimeout
}

func list(param string, columns []sqlstore.ListColumn) string {
	values := "j.n"
	definitions := "n for ordinality"
	for i, c := range columns {
		value := "j." + c.Name
		if c.Type == "text" {
			value = "{bytes " + value + "}"
			c.Type = "varchar(1024) character set utf8mb4"
		}
		values += ", " + value + " as " + c.Name
		definitions += fmt.Sprintf(", %s %s path '$[%d]'", c.Name, c.Type, i)
	}
	return "(select " + values + " from json_table({text " + param + "}, '$[*]' columns (" + definitions + ")) as j {materialize})"
}

var (
	words = strings.NewReplacer(" as text)", " as binary)", " as bigint)", " as signed)", " as boolean)", " as signed)",
		" as materialized ", " as ", "(inbox_outbox_due)", "(inbox_outbox_queue)")
	filteredCount  = regexp.MustCompile(`count\(\*\) filter \(where ((?:[^()]|\([^()]*\))*)\)`)
	aliasedDelete  = regexp.MustCompile(`^delete (from @\w+ as (\w+))`)
	updateOrDelete = regexp.MustCompile(`^(update|delete)\b`)
	upsert         = regexp.MustCompile(`(?s)^insert into (@\w+)(?: as (\w+))?(.*)on conflict \((\w+)[^)]*\) do (?:nothing|update\s+set(.*))$`)
	excluded       = regexp.MustCompile(`excluded\.(\w+)`)
)

// withoutSafeUpdates turns off a setting that rejects joins, for one statement. Each server reads one of the comments.
const withoutSafeUpdates = `/*M! set statement sql_safe_updates = 0 for */ $1 /*+ set_var(sql_safe_updates = off) */`

// respell rewrites the syntax that MySQL spells differently. An assignment sees the earlier ones here, so a shared
// template must not read a column that it has assigned.
func respell(sql string) string {
	sql = filteredCount.ReplaceAllString(words.Replace(sql), `count(case when $1 then 1 end)`)
	sql = aliasedDelete.ReplaceAllString(sql, `delete $2 $1`)
	sql = updateOrDelete.ReplaceAllString(sql, withoutSafeUpdates)
	parts := upsert.FindStringSubmatch(sql)
	if parts == nil {
		return sql
	}
	table := parts[1]
	alias := parts[2]
	rows := parts[3]
	key := parts[4]
	set := parts[5]
	if alias != "" {
		set = regexp.MustCompile(`\b`+alias+`\.`).ReplaceAllString(set, table+".")
	}
	set = cmp.Or(excluded.ReplaceAllString(set, `values($1)`), key+" = "+table+"."+key)
	return "insert into " + table + rows + "on duplicate key update " + set
}
