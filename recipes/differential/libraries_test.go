package differential_test

import (
	"errors"
	"strconv"
	"sync"

	entsql "entgo.io/ent/dialect/sql"
	"github.com/jackc/pgx/v5"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/ackafter/ackafter/recipes/ent"
	"github.com/ackafter/ackafter/recipes/sqlc/sqldb"
)

type Booking struct{ ID, Room int }

type Charge struct {
	ID      int
	OrderID string
}

func withGORM(use func(r *run, db *gorm.DB) error) handler {
	return func(r *run) error {
		dialector := postgres.New(postgres.Config{Conn: r.sql})
		if onMySQL(r.d) {
			dialector = gormmysql.New(gormmysql.Config{Conn: r.sql, SkipInitializeWithVersion: true})
		}
		db, err := gorm.Open(dialector, &gorm.Config{Logger: logger.Discard, TranslateError: true})
		if err != nil {
			return err
		}
		return use(r, db.WithContext(r.ctx))
	}
}

func gormTranslatesErrors(d *target) bool { return onServer(d) && onSQLTx(d) && d.name != "pgdriver" }

var libraries = []habit{
	{"GORM locking FirstOrCreate", locksGaps, withGORM(func(r *run, db *gorm.DB) error {
		return db.Clauses(clause.Locking{Strength: clause.LockingStrengthUpdate}).FirstOrCreate(new(Booking), Booking{Room: r.room() + 1}).Error
	}), bookedOnce},
	{"GORM caught duplicate", onMySQL, withGORM(func(r *run, db *gorm.DB) error {
		return unless(gorm.ErrDuplicatedKey, db.Create(&Charge{OrderID: strconv.Itoa(r.room())}).Error)
	}), rows{charges: rooms}},
	{"GORM nested transaction", gormTranslatesErrors, withGORM(func(r *run, db *gorm.DB) error {
		return unless(gorm.ErrDuplicatedKey, db.Transaction(func(nested *gorm.DB) error {
			if err := nested.Create(&Booking{Room: r.room()}).Error; err != nil {
				return err
			}
			return nested.Create(&Charge{OrderID: strconv.Itoa(r.room())}).Error
		}))
	}), rows{bookings: rooms, charges: rooms}},
	{"ent caught constraint", survivesErrors, func(r *run) error {
		dialect := "sqlite3"
		if onMySQL(r.d) {
			dialect = "mysql"
		}
		client := ent.NewClient(ent.Driver(entsql.NewDriver(dialect, entsql.Conn{ExecQuerier: r.sql})))
		err := client.Charge.Create().SetOrderID(strconv.Itoa(r.room())).SetAmount(1).Exec(r.ctx)
		if ent.IsConstraintError(err) {
			return nil
		}
		return err
	}, rows{charges: rooms}},
	{"sqlc prepared on the transaction", func(d *target) bool { return onSQLTx(d) && !onMySQL(d) }, func(r *run) error {
		queries, err := sqldb.Prepare(r.ctx, r.sql)
		if err != nil {
			return err
		}
		return queries.WithTx(r.sql).CreateCharge(r.ctx, sqldb.CreateChargeParams{OrderID: strconv.Itoa(r.n)})
	}, rows{charges: messages}},
	{"statement used twice and left open", onSQLTx, func(r *run) error {
		st, err := r.sql.PrepareContext(r.ctx, r.expand(book)) // The transaction closes it.
		for i := 0; i < 2 && err == nil; i++ {
			_, err = st.ExecContext(r.ctx)
		}
		return err
	}, rows{bookings: 2 * messages}},
	{"first of several rows", nil, func(r *run) error {
		if _, err := r.number("select id from rooms"); err != nil {
			return err
		}
		return r.exec(book)
	}, rows{bookings: messages}},
	{"goroutines", onSQLTx, func(r *run) error {
		var failures [2]error
		var wg sync.WaitGroup
		for i := range failures {
			wg.Go(func() { failures[i] = r.exec(book) })
		}
		wg.Wait()
		return errors.Join(failures[:]...)
	}, rows{bookings: 2 * messages}},
	{"pgx batch in a nested transaction", func(d *target) bool { return d.pgx }, func(r *run) error {
		var batch pgx.Batch
		batch.Queue(r.expand(book))
		batch.Queue(r.expand(addGuest))
		err := pgx.BeginFunc(r.ctx, r.pgx, func(nested pgx.Tx) error { return nested.SendBatch(r.ctx, &batch).Close() })
		if violatesConstraint(err) {
			return nil
		}
		return err
	}, rows{bookings: rooms, guests: rooms}},
}
