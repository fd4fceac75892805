// Command dashboard shows the web dashboard with the live traffic of a small shop. It needs no server:
// the queues are in memory, and the tables are in a temporary SQLite file.
//
//	go run ./examples/dashboard
//
// Open the URL that it prints, search for order 4711, and retry a dead letter. Ctrl-C stops it.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxui"
)

// mount returns a handler with the dashboard under /inbox/.
func mount(store *inboxsql.Store, db *sql.DB, logger *slog.Logger) (http.Handler, error) {
	admin, err := inboxadmin.New(store, db, nil)
	if err != nil {
		return nil, err
	}
	dashboard, err := inboxui.New(admin, &inboxui.Config{
		AllowActions: true,
		ShowBodies:   true,
		User:         func(*http.Request) string { return "demo" }, // A service returns its signed-in user.
		Logger:       logger,
	})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("/inbox/", dashboard)
	mux.Handle("/{$}", http.RedirectHandler(startPage, http.StatusFound))
	// The demo has no authentication, so it listens on loopback and answers only requests for it.
	return inboxui.CheckHost(mux), nil
}

const startPage = "/inbox/?period=5m&refresh=on"

func main() {
	listen := flag.String("listen", "127.0.0.1:8484", "loopback `address` to listen on")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal kills the process.
	if err := run(ctx, os.Stdout, *listen); err != nil {
		fmt.Fprintln(os.Stderr, "dashboard:", err)
		os.Exit(1)
	}
}

// run runs the shop and the dashboard until ctx is canceled.
func run(ctx context.Context, out io.Writer, listen string) error {
	address, err := netip.ParseAddrPort(strings.Replace(listen, "localhost:", "127.0.0.1:", 1))
	if err != nil || !address.Addr().IsLoopback() {
		return fmt.Errorf("-listen %q: must be a loopback address with a port, because the demo has no authentication", listen)
	}
	dir, err := os.MkdirTemp("", "ackafter-dashboard-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "shop.db")))
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	store, err := inboxsql.New(db) //nolint:contextcheck // It asks the driver, not the database.
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	handler, err := mount(store, db, slog.New(slog.NewTextHandler(out, nil)))
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address.String())
	if err != nil {
		return fmt.Errorf("%w; pass another address with -listen", err)
	}
	fmt.Fprintf(out, "http://%s%s\nSearch for 4711, or retry the dead letters that lack an exchange rate. Ctrl-C stops the demo.\n", listener.Addr(), startPage)

	group, ctx := errgroup.WithContext(ctx)
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	group.Go(func() error { return runShop(ctx, store) })
	group.Go(func() error {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	<-ctx.Done()
	return errors.Join(server.Close(), group.Wait()) // The data is temporary, so no request needs to finish.
}
