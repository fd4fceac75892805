package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

type statement struct{ Customer, Day string }

// addStatements writes a statement for each customer, every night.
func (d dialect) addStatements(app *ackafter.App[*sql.Tx]) {
	write := app.Job("statement", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, s statement) error {
		_, err := tx.ExecContext(ctx, d.sql("insert into statements select $1, $2, sum(cents) from orders where customer = $3"), s.Customer, s.Day, s.Customer)
		return err
	}, &ackafter.JobConfig[statement]{Key: keyfunc.JSON("Customer", "Day"), Retention: 90 * 24 * time.Hour})

	app.Cron("statements", "30 2 * * *", time.UTC, func(ctx context.Context, tx *sql.Tx, slot time.Time) error {
		rows, err := tx.QueryContext(ctx, "select distinct customer from orders")
		if err != nil {
			return err
		}
		defer func() { _ = rows.Close() }()
		var due []statement
		for rows.Next() && err == nil {
			due = append(due, statement{Day: slot.Format(time.DateOnly)})
			err = rows.Scan(&due[len(due)-1].Customer)
		}
		if err := errors.Join(err, rows.Err()); err != nil {
			return err
		}
		return write.Add(ctx, tx, due...)
	}, nil)
}
