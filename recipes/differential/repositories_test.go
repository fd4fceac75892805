package differential_test

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jmoiron/sqlx"
	"github.com/lib/pq"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"golang.org/x/sync/errgroup"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/ackafter/ackafter/recipes/ent"
	"github.com/ackafter/ackafter/recipes/sqlc/sqldb"
)

type Room struct{ ID, Balance int }

var errChangedMind = errors.New("changed its mind")

func openGORM(t *testing.T, d *target, joined *sql.DB) *gorm.DB {
	t.Helper()
	if onMySQL(d) {
		db, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: joined}), &gorm.Config{Logger: logger.Discard})
		must(t, err)
		return db
	}
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: joined}))
	must(t, err)
	db.Logger = logger.Discard
	return db
}

func inGORM(save func(db *gorm.DB, n int) error) opener {
	return using(openGORM, func(ctx context.Context, db *gorm.DB, n int) error { return save(db.WithContext(ctx), n) })
}

func openSqlx(_ *testing.T, d *target, joined *sql.DB) *sqlx.DB {
	if !onPostgres(d) {
		return sqlx.NewDb(joined, "mysql")
	}
	db := sqlx.NewDb(joined, "postgres")
	return db
}

func openBun(_ *testing.T, _ *target, joined *sql.DB) *bun.DB {
	db := bun.NewDB(joined, pgdialect.New())
	return db
}

func openEnt(_ *testing.T, d *target, joined *sql.DB) *ent.Client {
	switch {
	case onMySQL(d):
		return ent.NewClient(ent.Driver(entsql.OpenDB(dialect.MySQL, joined)))
	case !onServer(d):
		return ent.NewClient(ent.Driver(entsql.OpenDB(dialect.SQLite, joined)))
	}
	client := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, joined)))
	return client
}

func asItIs(_ *testing.T, _ *target, db *sql.DB) *sql.DB { return db }

func inTx(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func errorOf(_ sql.Result, err error) error { return err }

func unlessConstraint(err error) error {
	if violatesConstraint(err) {
		return nil
	}
	return err
}

func inGoroutines(work func() error) error {
	var group errgroup.Group
	for range 3 {
		group.Go(work)
	}
	return group.Wait()
}

var gormRepositories = []repository{
	{"GORM Create", onServer, inGORM(func(db *gorm.DB, n int) error { return db.Create(&Booking{Room: n}).Error })},
	{"GORM Begin and a locking read", onServer, inGORM(func(db *gorm.DB, _ int) error {
		tx := db.Begin()
		defer tx.Rollback()
		var room Room
		if err := tx.Clauses(clause.Locking{Strength: clause.LockingStrengthUpdate}).First(&room, 1).Error; err != nil {
			return err
		}
		room.Balance++
		return errors.Join(tx.Save(&room).Error, tx.Commit().Error)
	})},
	{"GORM nested Transaction", onServer, inGORM(func(db *gorm.DB, n int) error {
		return db.Transaction(func(tx *gorm.DB) error {
			_ = tx.Transaction(func(nested *gorm.DB) error { return errors.Join(nested.Create(&Booking{}).Error, errChangedMind) })
			return tx.Create(&Booking{Room: n}).Error
		})
	})},
	{"GORM PrepareStmt", onServer, inGORM(func(db *gorm.DB, n int) error {
		db = db.Session(&gorm.Session{PrepareStmt: true})
		return errors.Join(db.First(new(Room), 1).Error, db.Create(&Booking{Room: n}).Error)
	})},
	{"GORM caught duplicate", onServer, inGORM(func(db *gorm.DB, _ int) error { return unlessConstraint(db.Create(&Charge{OrderID: "same"}).Error) })},
	{"GORM Rows into maps", onServer, inGORM(func(db *gorm.DB, _ int) error {
		rows, err := db.Table("rooms").Rows()
		if err != nil {
			return err
		}
		defer rows.Close()
		for err == nil && rows.Next() {
			room := map[string]any{}
			err = errors.Join(db.ScanRows(rows, &room), db.Table("bookings").Create(map[string]any{"room": room["id"]}).Error)
		}
		return errors.Join(err, rows.Err())
	})},
	{"GORM in goroutines", onServer, inGORM(func(db *gorm.DB, n int) error {
		return inGoroutines(func() error { return db.Create(&Booking{Room: n}).Error })
	})},
}

const bookByName = "insert into bookings (room) values (:room)"

type bunBooking struct {
	bun.BaseModel `bun:"table:bookings"`

	ID   int `bun:",pk,autoincrement"`
	Room int
}

var libraryRepositories = []repository{
	{"sqlx Select and NamedExec", nil, using(openSqlx, func(ctx context.Context, db *sqlx.DB, _ int) error {
		var bookings []Booking
		if err := db.SelectContext(ctx, &bookings, "select id as room from rooms"); err != nil {
			return err
		}
		return errorOf(db.NamedExecContext(ctx, bookByName, bookings))
	})},
	{"sqlx named statement in BeginTxx", nil, func(t *testing.T, d *target, joined *sql.DB) saveFunc {
		db := openSqlx(t, d, joined)
		statement, err := db.PrepareNamed(bookByName)
		must(t, err)
		return func(ctx context.Context, n int) error {
			tx := db.MustBeginTx(ctx, nil)
			return errors.Join(errorOf(tx.NamedStmt(statement).Exec(Booking{Room: n})), tx.Commit())
		}
	}},
	{"ent Create and Update", nil, using(openEnt, func(ctx context.Context, client *ent.Client, n int) error {
		charge, err := client.Charge.Create().SetOrderID(strconv.Itoa(n)).SetAmount(1).Save(ctx)
		if err != nil {
			return err
		}
		return charge.Update().AddAmount(1).Exec(ctx)
	})},
	{"ent Tx", nil, using(openEnt, func(ctx context.Context, client *ent.Client, n int) error {
		tx, err := client.Tx(ctx)
		if err != nil {
			return err
		}
		if err := tx.Charge.Create().SetOrderID(strconv.Itoa(n)).SetAmount(1).Exec(ctx); err != nil || n == 1 {
			return errors.Join(err, tx.Rollback())
		}
		return tx.Commit()
	})},
	{"bun NewInsert", onPostgres, using(openBun, func(ctx context.Context, db *bun.DB, n int) error {
		return errorOf(db.NewInsert().Model(&bunBooking{Room: n}).Exec(ctx))
	})},
	{"bun ScanAndCount and RunInTx", onPostgres, using(openBun, func(ctx context.Context, db *bun.DB, _ int) error {
		var found []Room
		if _, err := db.NewSelect().Model(&found).Limit(5).ScanAndCount(ctx); err != nil {
			return err
		}
		return db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			bookings := make([]bunBooking, len(found))
			return errorOf(tx.NewInsert().Model(&bookings).Exec(ctx))
		})
	})},
	{"sqlc Prepare and WithTx", func(d *target) bool { return !onMySQL(d) }, func(t *testing.T, _ *target, joined *sql.DB) saveFunc {
		ctx := t.Context()
		queries, err := sqldb.Prepare(ctx, joined)
		must(t, err)
		return func(ctx context.Context, n int) error {
			if err := queries.CreateCharge(ctx, sqldb.CreateChargeParams{OrderID: strconv.Itoa(n)}); err != nil {
				return err
			}
			return inTx(ctx, joined, func(tx *sql.Tx) error {
				return queries.WithTx(tx).CreateCharge(ctx, sqldb.CreateChargeParams{OrderID: "fee " + strconv.Itoa(n)})
			})
		}
	}},
}

const bookFirstRoom = "insert into bookings (room) values (0)"

var driverRepositories = []repository{
	{"Conn", nil, using(asItIs, func(ctx context.Context, db *sql.DB, _ int) error {
		conn, err := db.Conn(ctx)
		if err != nil {
			return err
		}
		return errors.Join(errorOf(conn.ExecContext(ctx, bookFirstRoom)), conn.Close())
	})},
	{"reads and writes in goroutines", nil, using(openSqlx, func(ctx context.Context, db *sqlx.DB, _ int) error {
		return inGoroutines(func() error {
			var bookings []Booking
			if err := db.SelectContext(ctx, &bookings, db.Rebind("select id as room from rooms where id < ?"), 9); err != nil {
				return err
			}
			return errorOf(db.NamedExecContext(ctx, bookByName, bookings))
		})
	})},
	{"a read on the pool during a transaction", nil, using(asItIs, func(ctx context.Context, db *sql.DB, _ int) error {
		return inTx(ctx, db, func(tx *sql.Tx) error {
			return errors.Join(errorOf(tx.ExecContext(ctx, bookFirstRoom)), db.QueryRowContext(ctx, "select count(*) from rooms").Scan(new(int)))
		})
	})},
	{"LastInsertId", survivesErrors, using(asItIs, func(ctx context.Context, db *sql.DB, _ int) error {
		result, err := db.ExecContext(ctx, bookFirstRoom)
		if err != nil {
			return err
		}
		id, err := result.LastInsertId()
		return errors.Join(err, errorOf(db.ExecContext(ctx, "insert into guests select id, null from bookings where id = ?", id)))
	})},
	{"an array", onPostgres, using(asItIs, func(ctx context.Context, db *sql.DB, _ int) error {
		return errorOf(db.ExecContext(ctx, "insert into bookings (room) select unnest($1::int[])", pq.Array([]int64{0, 1})))
	})},
	{"COPY", func(d *target) bool { return d.name == "pq" }, using(asItIs, func(ctx context.Context, db *sql.DB, n int) error {
		return inTx(ctx, db, func(tx *sql.Tx) error {
			copyIn, err := tx.PrepareContext(ctx, "COPY bookings (room) FROM STDIN")
			if err != nil {
				return err
			}
			defer copyIn.Close()
			return errors.Join(errorOf(copyIn.ExecContext(ctx, n)), errorOf(copyIn.ExecContext(ctx)))
		})
	})},
}
