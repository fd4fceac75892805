package sqltext

import (
	"slices"
	"strings"
	"testing"
)

func TestAssignedSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		isMySQL   bool
		sql, want string
	}{
		{false, `SET LOCAL App.Tenant = 'a'; set "app.user" to 1`, "app.tenant app.user"},
		{false, `set local session.id = 1`, "session.id"},
		{false, `set local role admin; set time zone 'UTC'; set session authorization a`, "role timezone session_authorization"},
		{false, `set transaction read only; set constraints all deferred; set transaction_read_only = on`, ""},
		{false, `set "a'b" = 1; update a set n = 1; set`, ""},
		{false, `select set_config('App.a', $1, false), set_config('app.' || $2, '', true); set seed = 1`, "app.a"},
		{true, `call p(1, @out); set names latin1`, "@out @@character_set_client @@character_set_results @@collation_connection"},
		{true, `set @a = if(@b, @c, 1), session sql_mode = '', @@session.time_zone := 'UTC', unique_checks = 0`, "@a @@sql_mode @@time_zone @@unique_checks"},
		{true, `select 1, 2 into @a, @b from t, u; select @c := @d`, "@a @b @c"},
		{true, `set timestamp = 1; set global a = 1; set @@global.b = 1; insert into t set n = @a`, ""},
	} {
		if got := UsageOf(c.sql, c.isMySQL).Session.Settings; !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%s: %q, want %s", c.sql, got, c.want)
		}
	}
}

func TestNeedsNoTransaction(t *testing.T) {
	t.Parallel()
	for sql, want := range map[string]bool{
		`select 1 from dual`:                    true,
		`select sqlite_version();`:              true,
		`select @@version, pg_is_in_recovery()`: true,
		`select extract(epoch from now())`:      true,
		`-- ping`:                               true,
		`select (select n from [a])`:            false,
		`table a`:                               false,
		`select 1 into a`:                       false,
		`select 1; delete from a`:               false,
		`select nextval('s')`:                   false,
		`select @tenant`:                        false,
		`rollback`:                              false,
	} {
		if got := UsageOf(sql, false).NeedsNoTransaction(); got != want {
			t.Errorf("%s: %v, want %v", sql, got, want)
		}
	}
}
