package sqltext

import "testing"

func TestMayWrite(t *testing.T) {
	t.Parallel()
	for sql, want := range map[string]bool{
		`SELECT count(*) FROM "a" WHERE (id in (1, 2)) -- delete`: false,
		`select 'update' from a for no key update`:                false,
		`savepoint sp1`:     false,
		`select book($1)`:   true,
		`select "Book"($1)`: true,
		`call book()`:       true,
		`notify orders`:     true,
		`with d as (delete from a returning id) select * from d`: true,
		`select 1; replace into a values (1)`:                    true,
	} {
		for _, isMySQL := range []bool{false, true} {
			if got := UsageOf(sql, isMySQL).MayWrite(); got != want {
				t.Errorf("%s (MySQL: %v): %v, want %v", sql, isMySQL, got, want)
			}
		}
	}
}

func TestHides(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		held, other string
		want        bool
	}{
		{"insert into `a` (id) values (1)", `select * from b, "A"`, true},
		{`insert into a (id) values (1)`, `insert into a (id) values (2)`, false},
		{`insert into a (id) values (1)`, `insert into a (id) values (1) on conflict do nothing`, true},
		{`insert into a (id) values (1) on conflict (id) do update set n = 1`, `update b set n = 2 where id = 1`, false},
		{`update shop.a set n = 1`, `select n from shop.b`, false},
		{`update shop.a set n = 1`, `select n from a`, true},
		{`select n from a for update`, `select n from a`, false},
		{`select n from a for update`, `select n from a for update`, true},
		{`select pg_advisory_xact_lock(1)`, `select n from b`, true},
		{`select n from a`, `delete from a`, false},
	} {
		var held Holdings
		held.Add(UsageOf(c.held, false))
		if got := held.Hides(UsageOf(c.other, false)); got != c.want {
			t.Errorf("%s, then %s: %v, want %v", c.held, c.other, got, c.want)
		}
	}
}
