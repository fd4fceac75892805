package ledgers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

const (
	// envClock names the file that has the time. envChangedFrom is set in the release that runs an hour later.
	envClock, envChangedFrom = "CRON_CLOCK", "CRON_CHANGED_FROM"
	customers                = 3
)

// clockedStore gives the schedules the time in a file, so that the test can let days pass in all processes.
type clockedStore struct{ inbox.Store[*sql.Tx] }

func (s clockedStore) Schedules() driver.Schedules { return clockedSchedules{s.Store.Schedules()} }

type clockedSchedules struct{ driver.Schedules }

// List also makes the process look again soon, because the clock can jump at any time.
func (s clockedSchedules) List(ctx context.Context) ([]driver.Schedule, time.Time, error) {
	var now time.Time
	text, err := os.ReadFile(os.Getenv(envClock))
	if err == nil {
		err = now.UnmarshalText(text)
	}
	all, _, listErr := s.Schedules.List(ctx)
	for i := range all {
		all[i].NextSlot = now.Add(min(all[i].NextSlot.Sub(now), 50*time.Millisecond))
	}
	return all, now, errors.Join(err, listErr)
}

type monthlyInvoice struct{ Customer, Month int }

// cronChild books each daily slot. Every slot adds the month's invoice of every customer, which must run once.
func cronChild(ctx context.Context) error {
	db, err := sql.Open(os.Getenv(envJobDriver), os.Getenv(envJobDatabase))
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)
	store, err := inboxsql.NewWithConfig(db, &inboxsql.Config{Isolation: mysqltest.Isolation(db)}) //nolint:contextcheck // It asks the database nothing.
	if err != nil {
		return err
	}
	app, appErr := ackafter.New[*sql.Tx](clockedStore{store}, &ackafter.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	berlin, err := time.LoadLocation("Europe/Berlin")
	consumer := &inbox.Config{Retry: inbox.Retry{MaxCrashes: -1}, Parking: inbox.Parking{Lease: 5 * time.Second}}
	expression, cfg := "0 6 * * *", &ackafter.CronConfig{Inbox: consumer}
	if from := os.Getenv(envChangedFrom); from != "" {
		expression = "0 7 * * *"
		err = errors.Join(err, cfg.From.UnmarshalText([]byte(from)))
	}
	if err := errors.Join(appErr, err); err != nil {
		return err
	}
	bill := app.Job("invoice", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, i monthlyInvoice) error {
		_, err := tx.ExecContext(ctx, fmt.Sprintf("insert into invoices values (%d, %d)", i.Customer, i.Month))
		return err
	}, &ackafter.JobConfig[monthlyInvoice]{Key: keyfunc.JSON("Customer", "Month"), Retention: -1, Inbox: consumer})
	app.Cron("daily", expression, berlin, func(ctx context.Context, tx *sql.Tx, slot time.Time) error {
		if _, err := tx.ExecContext(ctx, fmt.Sprintf("insert into slots values (%d, %d)", slot.YearDay(), slot.Hour())); err != nil {
			return err
		}
		retry.Sleep(ctx, 5*time.Millisecond) // A kill should hit open transactions.
		month := int(slot.Month())
		return bill.Add(ctx, tx, monthlyInvoice{1, month}, monthlyInvoice{2, month}, monthlyInvoice{customers, month})
	}, cfg)
	kit.AnnounceReady()
	return app.Run(ctx)
}

// cronFleet is three processes on one database, and their clock.
type cronFleet struct {
	*testing.T
	db        *sql.DB
	processes []*kit.Process
	env       []string
	clock     string
	day       int // of the year 2031
}

// firstDay lets the days of the test include the change to summer time.
const firstDay = 75

func dayAt(day, hour int) time.Time {
	return time.Date(2031, time.January, day, hour, 0, 0, 0, time.UTC)
}

func (f *cronFleet) setDay(day int) {
	f.day = day
	if err := errors.Join(os.WriteFile(f.clock+".new", []byte(dayAt(day, 12).Format(time.RFC3339)), 0o600), os.Rename(f.clock+".new", f.clock)); err != nil {
		f.Fatal(err)
	}
}

func (f *cronFleet) count(from string) (n int) {
	if err := f.db.QueryRowContext(f.Context(), "select count(*) from "+from).Scan(&n); err != nil {
		f.Fatal(err)
	}
	return n
}

// passDays kills a process after every few days, at about the time at which their slots are made or run.
func (f *cronFleet) passDays(rounds int) {
	for round := range rounds {
		f.setDay(f.day + 1 + round%3)
		retry.Sleep(f.Context(), time.Duration(round%5)*30*time.Millisecond)
		victim := f.processes[round%len(f.processes)]
		if victim.State() != nil {
			f.Fatalf("a process has ended by itself:\n%s", victim.Tail())
		}
		_ = victim.End(syscall.SIGKILL)
		victim.Start()
		victim.AwaitReady(victim.Current.Load())
	}
}

// deploy replaces the processes one after another, while days pass.
func (f *cronFleet) deploy(env ...string) {
	for _, p := range f.processes {
		if err := p.End(syscall.SIGTERM); err != nil {
			f.Fatalf("a process stopped with %v:\n%s", err, p.Tail())
		}
		p.Env = append(env, f.env...)
		p.Start()
		f.setDay(f.day + 1)
	}
}

func (f *cronFleet) awaitIdle() {
	kit.Eventually(f.T, 3*time.Minute, "every slot and job has run", func() bool {
		return f.count(fmt.Sprint("slots where day_of_year = ", f.day)) > 0 &&
			f.count("(select id from inbox_outbox union all select id from inbox_parked) as waiting") == 0
	})
}

// backedUp are the tables that have rows while the fleet is idle, apart from those about its processes.
var backedUp = []string{"inbox", "inbox_schedules", "slots", "invoices"}

func (f *cronFleet) backUp() {
	f.awaitIdle()
	for _, table := range backedUp {
		mysqltest.Exec(f.T, f.db, "create table backup_"+table+" as select * from "+table)
	}
}

func (f *cronFleet) restore() {
	for _, p := range f.processes {
		_ = p.End(syscall.SIGKILL)
	}
	for _, table := range append([]string{"inbox_outbox", "inbox_outbox_leases", "inbox_parked"}, backedUp...) {
		mysqltest.Exec(f.T, f.db, "delete from "+table)
	}
	for _, table := range backedUp {
		mysqltest.Exec(f.T, f.db, "insert into "+table+" select * from backup_"+table)
	}
	for _, p := range f.processes {
		p.Start()
	}
}

// Three processes run a daily schedule through kills, a deploy that moves it by an hour, a restore to before that deploy, and a
// rollback. Each day has exactly one slot, and each customer has one invoice a month.
func TestCronLedger(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		runCronLedger(t, "pgx", pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres)).Address(t))
	})
	mysqltest.Each(t, func(t *testing.T, server string) { runCronLedger(t, "mysql", mysqltest.Migrated(t, server)) })
}

func runCronLedger(t *testing.T, driverName, address string) {
	rounds := testenv.Size(3, 20)
	f := &cronFleet{T: t, db: kit.OpenDatabase(t, driverName, address), clock: filepath.Join(t.TempDir(), "clock")}
	defer f.db.Close()
	f.env = []string{"ACKAFTER_CHILD=cron", envJobDriver + "=" + driverName, envJobDatabase + "=" + address, envClock + "=" + f.clock}
	mysqltest.Exec(t, f.db, "create table slots (day_of_year int, hour_of_day int)")
	mysqltest.Exec(t, f.db, "create table invoices (customer int, month_of_year int)")
	f.setDay(firstDay)
	for range 3 {
		p := &kit.Process{T: t, Path: kit.OrFatal(os.Executable())(t), Log: filepath.Join(t.TempDir(), "child.log"), Env: f.env}
		p.Start()
		f.processes = append(f.processes, p)
	}
	kit.Eventually(t, time.Minute, "the first start", func() bool { return f.count("inbox_schedules") == 1 })
	f.passDays(rounds)
	f.backUp()

	changed := f.day + len(f.processes) + 2
	f.deploy(envChangedFrom + "=" + dayAt(changed, 0).Format(time.RFC3339))
	kit.Eventually(t, time.Minute, "the change is stored", func() bool { return f.count("inbox_schedules where versions like '%0 7%'") == 1 })
	f.passDays(rounds)
	f.restore()
	kit.Eventually(t, time.Minute, "the change is stored again", func() bool { return f.count("inbox_schedules where versions like '%0 7%'") == 1 })
	f.passDays(rounds)
	f.deploy()
	f.passDays(rounds)
	f.awaitIdle()
	for _, p := range f.processes {
		if err := p.End(syscall.SIGTERM); err != nil {
			t.Errorf("a process stopped with %v:\n%s", err, p.Tail())
		}
	}

	days, invoices := f.day-firstDay, customers*int(dayAt(f.day, 12).Month()-dayAt(firstDay+1, 12).Month()+1)
	for from, want := range map[string]int{
		"slots": days, "invoices": invoices,
		fmt.Sprintf("(select distinct day_of_year from slots where day_of_year > %d) as d", firstDay):   days,
		fmt.Sprintf("slots where hour_of_day <> case when day_of_year < %d then 6 else 7 end", changed): 0,
		"(select distinct customer, month_of_year from invoices) as d":                                  invoices,
	} {
		if got := f.count(from); got != want {
			t.Errorf("%d rows in %s, want %d", got, from, want)
		}
	}
}
