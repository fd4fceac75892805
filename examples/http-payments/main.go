// Command http-payments shows a payment over HTTP with nothing to set up: the database is an
// SQLite file, and the payment gateway is a few lines in this program. A customer taps three
// times within 800 ms, first at a server without idempotency keys, then at one with them. Then a
// response is lost in transit. It checks its own numbers and ends with exit code 1 if one is
// wrong.
//
//	go run ./examples/http-payments
//
// With -listen it serves instead:
//
//	go run ./examples/http-payments -listen localhost:8080
//	curl -i -X POST localhost:8080/payments -u ann: -H 'Idempotency-Key: tap-1' -d '{"order":"4711","cents":4990}'
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/migrations"
)

// payment is the body of a request.
type payment struct {
	Order string `json:"order"`
	Cents int    `json:"cents"`
}

// service takes payments.
type service struct {
	db      *sql.DB
	keys    *idempotency.Middleware[*sql.Tx]
	gateway *gateway
}

// pay is the handler behind the middleware. It calls the gateway first, while no transaction is
// open, under a key that is the same in every attempt of this request.
func (s *service) pay(w http.ResponseWriter, r *http.Request) {
	var p payment
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil || p.Order == "" || p.Cents <= 0 {
		http.Error(w, "want an order and cents", http.StatusBadRequest)
		return
	}
	receipt, err := s.gateway.charge(r.Context(), idempotency.RequestKey(r.Context()), p)
	if err != nil {
		http.Error(w, "the gateway does not answer", http.StatusBadGateway)
		return
	}
	tx, err := s.keys.Tx(r.Context())
	if err == nil {
		_, err = tx.ExecContext(r.Context(), "insert into payments (order_id, cents, receipt) values (?, ?, ?)", p.Order, p.Cents, receipt)
	}
	if err != nil {
		http.Error(w, "the payment cannot be booked now", http.StatusServiceUnavailable)
		return
	}
	paid(w, receipt)
}

// payWithoutKeys is the naive handler, which charges for every request.
func (s *service) payWithoutKeys(w http.ResponseWriter, r *http.Request) {
	var p payment
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
		http.Error(w, "want an order and cents", http.StatusBadRequest)
		return
	}
	receipt, err := s.gateway.charge(r.Context(), idempotency.NewKey(), p)
	if err == nil {
		_, err = s.db.ExecContext(r.Context(), "insert into payments (order_id, cents, receipt) values (?, ?, ?)", p.Order, p.Cents, receipt)
	}
	if err != nil {
		http.Error(w, "the payment failed", http.StatusServiceUnavailable)
		return
	}
	paid(w, receipt)
}

func paid(w http.ResponseWriter, receipt string) {
	w.Header().Set("Location", "/payments/"+receipt)
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintln(w, "paid, receipt", receipt)
}

// open makes the service and its tables.
func open(ctx context.Context, file string, log *slog.Logger) (*service, error) {
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(file))
	if err != nil {
		return nil, err
	}
	s := &service{db: db, gateway: &gateway{}}
	tables, err := migrations.Script(migrations.SQLite())
	if err == nil {
		_, err = db.ExecContext(ctx, tables+"; create table payments (order_id text not null, cents integer not null, receipt text not null)")
	}
	if err == nil {
		s.keys, err = middleware(db, log) //nolint:contextcheck // It asks the driver, not the database.
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

func middleware(db *sql.DB, log *slog.Logger) (*idempotency.Middleware[*sql.Tx], error) {
	store, err := inboxsql.New(db)
	if err != nil {
		return nil, err
	}
	return idempotency.New(store, "payments", &idempotency.Config{
		Mode:   idempotency.Leased, // The handler calls a gateway.
		Wait:   30 * time.Second,   // A second tap waits for the answer of the first.
		Tenant: customerID,         // Without it, a second customer with the same key would get the first one's response.
		Logger: log,
	})
}

// customerID names the owner of a request's key. A real service takes it from its authentication; this one checks no password.
func customerID(r *http.Request) (string, error) {
	name, _, _ := r.BasicAuth()
	if name == "" {
		return "", errors.New("the request names no customer")
	}
	return name, nil
}

// routes returns the service's HTTP handler.
func (s *service) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /payments", s.keys.Handler(http.HandlerFunc(s.pay)))
	mux.HandleFunc("POST /without-keys", s.payWithoutKeys)
	return mux
}

// serve serves until ctx is canceled. ready gets the address.
func (s *service) serve(ctx context.Context, address string, ready func(address string)) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: s.routes(), ReadHeaderTimeout: 10 * time.Second}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	ready(l.Addr().String())
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	err = server.Shutdown(stopping)
	<-ended // It says that it was shut down.
	return err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	listen := flag.String("listen", "", "serve at this address until interrupted, instead of the story")
	flag.Parse()
	if err := run(ctx, os.Stdout, *listen); err != nil {
		fmt.Fprintln(os.Stderr, "http-payments:", err)
		stop()
		os.Exit(1)
	}
}

// run runs the demonstration, or serves at an address.
func run(ctx context.Context, out io.Writer, listen string) error {
	dir, err := os.MkdirTemp("", "ackafter-http-payments-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	log := slog.New(slog.DiscardHandler)
	if listen != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	s, err := open(ctx, filepath.Join(dir, "shop.db"), log)
	if err != nil {
		return err
	}
	defer func() { _ = s.db.Close() }()
	if listen != "" {
		return s.serve(ctx, listen, func(address string) { fmt.Fprintln(out, "listening on", address) })
	}
	return s.tell(ctx, out)
}
