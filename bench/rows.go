package main

import (
	"context"
	"fmt"
	"time"
)

// fewRows is how many rows the inbox has that a larger one is compared with.
const fewRows = 100_000

const (
	maxRows = 1_000_000_000
	// fillTimeout bounds filling the inbox.
	fillTimeout = 2 * time.Hour
	// grown is how full, in percent, keys in random order leave the pages of a B-tree.
	grown = 69
)

// fillSQL writes $1 rows with keys in random order. None expires within a day: the
// consumer would purge it.
const fillSQL = `insert into inbox (tenant, consumer, message_key, fingerprint, message_id, source, position, event_time,
  worker, attempts, processed_at, expires_at)
select '', '` + consumerName + `', k, sha256(convert_to(k, 'UTF8')), 'orders/' || i % 8 || '/' || i, 'kafka:orders/' || i % 8, i,
  t, 'worker:1', 1, t, t + interval '7 days'
from (select i, md5(i::text)::uuid::text || '|created' as k, now() - interval '6 days' * (1 - i::float8 / $1::bigint) as t
  from generate_series(1, $1::bigint) as i) as filler`

// rowsPasses are the passes that are measured with rows in the inbox.
var rowsPasses = []string{"single", "batch"}

// rowsResult is what a pass was measured at with so many rows in the inbox.
type rowsResult struct {
	Name  string  `json:"name"`
	Title string  `json:"title"`
	Rows  int64   `json:"rows"`
	Rate  float64 `json:"per_second"`
	WAL   float64 `json:"wal_bytes_per_message"`
	// Ratio is the median, over the repetitions, of the messages a second divided
	// by those with 10^5 rows in the same repetition.
	Ratio float64   `json:"ratio"`
	Runs  []figures `json:"runs"`
}

// measureRows measures passes with few and with many rows in the inbox, in turns.
// Each number of rows has a database of its own.
func (b *bench) measureRows(ctx context.Context, contestants []chain, r *report) error {
	if len(b.rows) == 0 {
		return nil
	}
	var sizes []*bench
	for _, rows := range append([]int64{fewRows}, b.rows...) {
		d, err := makeDatabase(ctx, b.database.server, fmt.Sprintf("%s_%d", b.database.name, rows))
		if err != nil {
			return err
		}
		defer d.drop(ctx)
		started := time.Now()
		if err := d.fillInbox(ctx, rows); err != nil {
			return err
		}
		fmt.Fprintf(b.messages, "bench: %d rows are in the inbox after %v\n", rows, time.Since(started).Round(time.Second))
		own := *b
		own.database, own.profile = d, ""
		sizes = append(sizes, &own)
	}
	for rep := range b.reps {
		for i := range sizes {
			of := sizes[(rep+i)%len(sizes)]
			for _, name := range rowsPasses {
				if err := of.rowsPass(ctx, contestants, name, rep, r); err != nil {
					return fmt.Errorf("%s with %d rows, repetition %d: %w", name, of.database.rows, rep+1, err)
				}
			}
		}
	}
	r.concludeRows()
	return nil
}

func (b *bench) rowsPass(ctx context.Context, contestants []chain, name string, rep int, r *report) error {
	c, p, ok := findPass(contestants, name)
	if !ok {
		return nil
	}
	if err := b.database.reset(ctx); err != nil {
		return err
	}
	f, err := b.pass(ctx, c, p, rep)
	if err != nil {
		return err
	}
	fmt.Fprintf(b.messages, "bench: %d/%d %-12s %8.0f msg/s with %d rows\n", rep+1, b.reps, name, f.PerSecond, b.database.rows)
	of := r.rowsOf(name, b.database.rows)
	if of == nil {
		of = &rowsResult{Name: name, Title: p.title, Rows: b.database.rows}
		r.Rows = append(r.Rows, of)
	}
	of.Runs = append(of.Runs, f)
	return nil
}

func (r *report) rowsOf(name string, rows int64) *rowsResult {
	for _, of := range r.Rows {
		if of.Name == name && of.Rows == rows {
			return of
		}
	}
	return nil
}

func (r *report) concludeRows() {
	for _, of := range r.Rows {
		few := r.rowsOf(of.Name, fewRows)
		var rates, wal, ratios []float64
		for i, f := range of.Runs {
			rates, wal = append(rates, f.PerSecond), append(wal, f.WALBytes)
			ratios = append(ratios, f.PerSecond/few.Runs[i].PerSecond)
		}
		of.Rate, of.WAL, of.Ratio = median(rates), median(wal), median(ratios)
	}
}

// fillInbox puts rows into the empty inbox. Its index is then like one that keys
// in random order have made; new pages are filled as they are everywhere.
func (d *database) fillInbox(ctx context.Context, rows int64) error {
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	conn, err := d.admin.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("fill the inbox: %w", err)
	}
	defer conn.Release()
	run := func(statement string, args ...any) {
		if err == nil {
			_, err = conn.Exec(ctx, statement, args...)
		}
	}
	run("set maintenance_work_mem = '1GB'")
	run("alter table inbox drop constraint inbox_pkey")
	run(fillSQL, rows)
	run(fmt.Sprintf("alter table inbox add primary key (tenant, consumer, message_key) with (fillfactor = %d)", grown))
	run("alter index inbox_pkey reset (fillfactor)")
	run("vacuum (analyze) inbox")
	run("reset maintenance_work_mem")
	if err != nil {
		return fmt.Errorf("fill the inbox: %w", err)
	}
	d.rows = rows
	return nil
}
