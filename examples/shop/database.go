package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"regexp"
	"strings"
	"time"

	_ "modernc.org/sqlite"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxsql"
)

// The tables have no unique constraint, so an effect that happened twice would show. In a real service,
// your migration tool creates them.
const tables = `
create table if not exists orders (order_id text not null, cents bigint not null, customer text not null);
create table if not exists statements (customer text not null, day text not null, cents bigint not null);
create table if not exists payments (order_id text not null, cents bigint not null);
create table if not exists ledger (order_id text not null, event text not null, cents bigint not null);
create index if not exists orders_by_id on orders (order_id);
create index if not exists payments_by_id on payments (order_id)`

const mysqlTables = `
create table if not exists orders (order_id varbinary(100) not null, cents bigint not null, customer varbinary(200) not null, index (order_id));
create table if not exists statements (customer varbinary(200) not null, day text not null, cents bigint not null);
create table if not exists payments (order_id varbinary(100) not null, cents bigint not null, index (order_id));
create table if not exists ledger (order_id varbinary(100) not null, event text not null, cents bigint not null)`

// dialect lets the same handlers run on each database. A real service has only one.
type dialect struct{ mysql bool }

func dialectOf(database string) dialect { return dialect{mysql: strings.Contains(database, "@tcp(")} }

var placeholder = regexp.MustCompile(`\$\d`)

func (d dialect) sql(query string) string {
	if d.mysql {
		return placeholder.ReplaceAllString(query, "?")
	}
	return query
}

// openDatabase opens the pool and creates the tables of the inbox and the shop.
func openDatabase(ctx context.Context, cfg config) (*sql.DB, *inboxsql.Store, error) {
	db, err := openPool(cfg.database)
	if err != nil {
		return nil, nil, err
	}
	db.SetMaxOpenConns(cfg.pool)
	db.SetMaxIdleConns(cfg.pool)
	script := tables
	var storeConfig inboxsql.Config
	if dialectOf(cfg.database).mysql {
		script = mysqlTables
		storeConfig.Isolation = sql.LevelRepeatableRead // The level of a plain transaction on MySQL.
	}
	store, err := inboxsql.NewWithConfig(db, &storeConfig) //nolint:contextcheck // It asks the driver, not the database.
	if err == nil {
		err = store.Migrate(ctx)
	}
	for statement := range strings.SplitSeq(script, ";") {
		if err == nil {
			_, err = db.ExecContext(ctx, statement)
		}
	}
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return db, store, nil
}

// Without connectTimeout, one unanswered login blocks the pool of database/sql for ever.
const connectTimeout = 5 * time.Second

func openPool(database string) (*sql.DB, error) {
	if dialectOf(database).mysql {
		connector, err := mysql.MySQLDriver{}.OpenConnector(database)
		if err != nil {
			return nil, err
		}
		return sql.OpenDB(inboxsql.WithConnectTimeout(connector, connectTimeout)), nil
	}
	if !strings.Contains(database, "://") {
		return sql.Open("sqlite", inboxsql.SQLiteDSN(database))
	}
	config, err := pgx.ParseConfig(database)
	if err != nil {
		return nil, err
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, connectTimeout)
	return stdlib.OpenDB(*config), nil
}
