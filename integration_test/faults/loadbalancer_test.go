package faults_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The first attempt at one of these orders commits, and then loses its response.
const (
	orderKilled  = "killed"  // the process is killed
	orderCut     = "cut"     // the connection is closed
	orderDropped = "dropped" // the connection stays open
)

// The server and the client of docs/http.md run as three processes behind HAProxy. Twenty callers pay
// throughout a rolling restart, a kill and lost responses. Every call succeeds, and is booked once.
func TestGuideBehindHAProxy(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	f := newGuideFleet(t)
	client := idempotency.NewClient(nil)
	defer client.CloseIdleConnections()
	var calls atomic.Int64
	pay := func(order string) (replayed bool) {
		defer calls.Add(1)
		return f.pay(client, order)
	}
	var callers sync.WaitGroup
	traffic, cancel := context.WithCancel(t.Context())
	stop := func() {
		cancel()
		callers.Wait()
	}
	defer stop()
	for caller := range 20 {
		callers.Go(func() {
			pace := time.NewTicker(100 * time.Millisecond)
			defer pace.Stop()
			for n := 0; traffic.Err() == nil; n++ {
				pay(fmt.Sprintf("%d-%d", caller, n))
				<-pace.C
			}
		})
	}
	awaitCalls := func() {
		want := calls.Load() + 60
		kit.Eventually(t, 2*time.Minute, "more calls", func() bool { return calls.Load() >= want })
	}
	payWithLostResponse := func(order string) {
		if !pay(order) {
			t.Errorf("order %q did not get its stored response", order)
		}
	}

	awaitCalls()
	for _, p := range f.servers {
		if err := p.End(syscall.SIGTERM); err != nil {
			t.Errorf("a server stopped with %v: %s", err, p.Tail())
		}
		awaitCalls()
		p.Start()
		p.AwaitReady(p.Current.Load())
	}
	payWithLostResponse(orderKilled)
	payWithLostResponse(orderCut)
	payWithLostResponse(orderDropped)
	awaitCalls()
	stop()

	killed := 0
	for _, p := range f.servers {
		if p.State() != nil {
			killed++
		}
	}
	rows := kit.Count(t, f.pool, "select count(*) from payments")
	orders := kit.Count(t, f.pool, "select count(distinct order_id) from payments")
	if want := int(calls.Load()); rows != want || orders != want || killed != 1 {
		t.Errorf("%d calls have booked %d payments for %d orders, and %d servers were killed", want, rows, orders, killed)
	}
	t.Logf("%d calls", calls.Load())
}

// guideFleet is three servers, their database and their load balancer.
type guideFleet struct {
	t       *testing.T
	pool    *pgxpool.Pool
	servers []*kit.Process
	address string // of HAProxy
}

// haproxyConfig has timeouts longer than the test, and no retries, so that only the client can recover a call.
const haproxyConfig = `global
  maxconn 200
defaults
  mode http
  retries 0
  timeout connect 10s
  timeout client 1h
  timeout server 1h
listen payments
  balance roundrobin
  default-server check inter 500ms fall 1 rise 1
`

func newGuideFleet(t *testing.T) *guideFleet {
	t.Helper()
	haproxy := testenv.Program(t, "haproxy")
	url := servers.Postgres(t)
	f := &guideFleet{t: t, pool: kit.OpenPool(t, url), address: freeAddress(t, "127.0.0.80")}
	if _, err := f.pool.Exec(t.Context(), "create table payments (order_id text not null)"); err != nil {
		t.Fatal(err)
	}
	self := kit.OrFatal(os.Executable())(t)
	dir := t.TempDir()
	config := haproxyConfig + "  bind " + f.address + "\n"
	for i := range 3 {
		address := freeAddress(t, fmt.Sprintf("127.0.0.%d", 81+i))
		config += fmt.Sprintf("  server s%d %s\n", i, address)
		p := &kit.Process{T: t, Path: self, Log: filepath.Join(dir, fmt.Sprintf("server%d.log", i)), Env: []string{
			"ACKAFTER_CHILD=guide", "CHILD_URL=" + url, "CHILD_ADDRESS=" + address,
		}}
		p.Start()
		p.AwaitReady(p.Current.Load())
		f.servers = append(f.servers, p)
	}
	file := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	balancer := &kit.Process{T: t, Path: haproxy, Args: []string{"-db", "-f", file}, Log: filepath.Join(dir, "haproxy.log")}
	balancer.Ready = func(int) bool {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(t.Context(), "tcp", f.address)
		return err == nil && conn.Close() == nil
	}
	balancer.Start()
	balancer.AwaitReady(balancer.Current.Load())
	if balancer.State() != nil {
		t.Fatalf("HAProxy has exited: %s", balancer.Tail())
	}
	return f
}

// freeAddress returns a free port of a loopback address. Other tests use 127.0.0.1, so they cannot take
// that port during a restart.
func freeAddress(t *testing.T, host string) string {
	t.Helper()
	l := kit.OrFatal((&net.ListenConfig{}).Listen(t.Context(), "tcp", host+":0"))(t)
	defer l.Close()
	return l.Addr().String()
}

// pay makes one call, which must succeed, and reports whether it got a stored response.
func (f *guideFleet) pay(client *http.Client, order string) (replayed bool) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, "POST", "http://"+f.address+"/orders/"+order+"/payments", strings.NewReader("{}"))
	if err != nil {
		f.t.Error(err)
		return false
	}
	response, err := client.Do(request)
	if err != nil {
		f.t.Errorf("order %s: %v", order, err)
		return false
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusCreated {
		f.t.Errorf("order %s: %s", order, response.Status)
	}
	return response.Header.Get(idempotency.HeaderReplayed) == "true"
}

// customerID stands in for an application's authentication.
func customerID(*http.Request) (string, error) { return "ann", nil }

// guideRoutes is quoted in docs/http.md.
func guideRoutes(app *ackafter.App[pgx.Tx]) http.Handler {
	mux := http.NewServeMux()
	pay := func(w http.ResponseWriter, r *http.Request, tx pgx.Tx) {
		_, err := tx.Exec(r.Context(), "insert into payments (order_id) values ($1)", r.PathValue("order"))
		if err != nil {
			http.Error(w, "try again", http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusCreated)
	}
	mux.Handle("POST /orders/{order}/payments", app.Idempotent("payments", customerID, pay, nil))
	return mux
}

// lossyWriter loses the first successful response of the special orders.
type lossyWriter struct {
	http.ResponseWriter
	request *http.Request
}

func (w lossyWriter) WriteHeader(status int) {
	if status == http.StatusCreated && w.Header().Get(idempotency.HeaderReplayed) == "" {
		switch w.request.URL.Path {
		case "/orders/" + orderKilled + "/payments":
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		case "/orders/" + orderCut + "/payments":
			panic(http.ErrAbortHandler)
		case "/orders/" + orderDropped + "/payments":
			<-w.request.Context().Done()
			panic(http.ErrAbortHandler)
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

func guideChild(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CHILD_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	app, err := ackafter.New(store, nil)
	if err != nil {
		return err
	}
	routes := guideRoutes(app)
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", os.Getenv("CHILD_ADDRESS"))
	if err != nil {
		return err
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		routes.ServeHTTP(lossyWriter{w, r}, r)
	})}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	kit.AnnounceReady()
	runErr := app.Run(ctx)
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	err = server.Shutdown(stopping)
	<-ended
	return errors.Join(runErr, err)
}
