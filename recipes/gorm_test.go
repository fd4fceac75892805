package recipes_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/outbox"
)

type Charge struct {
	ID       int64 `bun:",pk,autoincrement"`
	OrderID  string
	Amount   int64
	ParentID *int64
	Fees     []Charge `bun:"rel:has-many,join:id=parent_id" gorm:"foreignKey:ParentID"`
}

// gormTx returns a session that runs in tx.
func gormTx(ctx context.Context, db *gorm.DB, tx *sql.Tx) *gorm.DB {
	session := db.WithContext(ctx) // Copies Statement, so the next line leaves db unchanged.
	session.Statement.ConnPool = tx
	return session
}

func openGORM(t *testing.T, b billingDB, prepare bool) (*gorm.DB, *inboxsql.Store) {
	t.Helper()
	db, err := gorm.Open(postgres.Open(b.url), &gorm.Config{Logger: logger.Discard, PrepareStmt: prepare})
	if err != nil {
		t.Fatal(err)
	}
	pool, err := db.DB()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pool.Close() })
	return db, newSQLStore(t, pool)
}

func TestGORM(t *testing.T) {
	t.Parallel()
	for _, prepare := range []bool{false, true} {
		t.Run(fmt.Sprint("PrepareStmt=", prepare), func(t *testing.T) {
			t.Parallel()
			b := newBillingDB(t)
			db, store := openGORM(t, b, prepare)
			shared := db.Statement.ConnPool

			handle := func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, o Order) error {
				return gormTx(ctx, db, tx).Create(&Charge{OrderID: o.ID, Amount: o.Amount}).Error
			}
			requireExactlyOnce(t, b, store, 1, func(ctx context.Context, tx *sql.Tx, m *inbox.Message, o Order) error {
				err := handle(ctx, tx, m, o)
				if db.Statement.ConnPool != shared {
					t.Error("the transaction leaked into the shared *gorm.DB")
				}
				return err
			})
		})
	}
}

func TestGORMTransactionsAndAssociations(t *testing.T) {
	t.Parallel()
	b := newBillingDB(t)
	db, store := openGORM(t, b, false)
	requireExactlyOnce(t, b, store, 2, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, o Order) error {
		session := gormTx(ctx, db, tx)
		err := session.Transaction(func(nested *gorm.DB) error {
			return errors.Join(nested.Create(&Charge{OrderID: o.ID}).Error, nested.Create(&Charge{OrderID: o.ID, Amount: -1}).Error)
		})
		if err == nil {
			t.Error("the database accepted a negative amount")
		}
		return session.Transaction(func(nested *gorm.DB) error {
			return nested.Create(&Charge{OrderID: o.ID, Fees: []Charge{{OrderID: o.ID}}}).Error
		})
	})
}

// createCharge commits a charge together with its outbox message.
func createCharge(ctx context.Context, db *gorm.DB, box *outbox.Outbox[*sql.Tx], charge *Charge) error {
	return db.WithContext(ctx).Transaction(func(session *gorm.DB) error {
		conn := session.Statement.ConnPool
		if prepared, ok := conn.(*gorm.PreparedStmtTX); ok {
			conn = prepared.Tx
		}
		if err := session.Create(charge).Error; err != nil {
			return err
		}
		return box.Add(ctx, conn.(*sql.Tx), outbox.Message{Destination: "charges", Body: []byte(charge.OrderID)})
	})
}

func TestGORMOutbox(t *testing.T) {
	t.Parallel()
	for _, prepare := range []bool{false, true} {
		t.Run(fmt.Sprint("PrepareStmt=", prepare), func(t *testing.T) {
			t.Parallel()
			b := newBillingDB(t)
			db, store := openGORM(t, b, prepare)
			box, err := outbox.New(store, nil)
			if err != nil {
				t.Fatal(err)
			}
			// The second charge fails at COMMIT, after its message was added.
			b.exec(t, "alter table charges add unique (order_id) deferrable initially deferred")
			if err := createCharge(t.Context(), db, box, &Charge{OrderID: "A1"}); err != nil {
				t.Fatal(err)
			}
			if err := createCharge(t.Context(), db, box, &Charge{OrderID: "A1"}); err == nil || !strings.Contains(err.Error(), "23505") {
				t.Errorf("the second charge: %v, want a unique violation", err)
			}
			b.requireCharges(t, map[string]int{"A1": 1})
			if n := b.count(t, "select count(*) from inbox_outbox"); n != 1 {
				t.Errorf("%d outbox messages, want 1", n)
			}
		})
	}
}

func TestGORMMisuse(t *testing.T) {
	t.Parallel()
	b := newBillingDB(t)
	db, store := openGORM(t, b, false)
	run := func(id string, use func(session *gorm.DB) *gorm.DB) error {
		return processOrder(t, store, id, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
			return use(gormTx(ctx, db, tx)).Error
		})
	}
	if err := run("begin", func(s *gorm.DB) *gorm.DB { return s.Begin() }); !errors.Is(err, gorm.ErrInvalidTransaction) {
		t.Errorf("Begin: %v", err)
	}
	if err := run("commit", func(s *gorm.DB) *gorm.DB { return s.Create(&Charge{OrderID: "commit"}).Commit() }); !errors.Is(err, inbox.ErrRefused) {
		t.Errorf("Commit: %v", err)
	}
	if err := run("rollback", (*gorm.DB).Rollback); !errors.Is(err, inbox.ErrRefused) {
		t.Errorf("Rollback: %v", err)
	}
	b.requireCharges(t, nil)
	if db.Session(&gorm.Session{}).Statement != db.Statement {
		t.Error("Session without a Context copies Statement; the page says that it does not")
	}

	// GORM caches a statement that it prepared in an earlier transaction.
	prepare := func(s *gorm.DB) *gorm.DB { return s.Session(&gorm.Session{PrepareStmt: true}).Exec("select 1") }
	if err := errors.Join(run("first", prepare), run("second", prepare)); err == nil || !strings.Contains(err.Error(), "statement from different database used") {
		t.Errorf("Session with PrepareStmt: %v", err)
	}

	// Setting only Config.ConnPool leaves statements on the pool.
	err := processOrder(t, store, "escaped", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, o Order) error {
		session := db.WithContext(ctx)
		session.ConnPool = tx
		return errors.Join(session.Create(&Charge{OrderID: o.ID}).Error, errDeclined)
	})
	if !errors.Is(err, errDeclined) {
		t.Errorf("Config.ConnPool: %v", err)
	}
	b.requireCharges(t, map[string]int{"escaped": 1})
}
