package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/idempotency"
)

// numbers are what one row of the table shows.
type numbers struct {
	requests, answers int // answers counts distinct responses
	taken, payments   int // the increase during this step
}

// step is one scenario of the demonstration.
type step struct {
	what string
	do   func(ctx context.Context, c *customer) error
	want numbers
}

var steps = []step{
	{"three taps in 800 ms, no keys", func(ctx context.Context, c *customer) error {
		return c.tapThrice(ctx, "/without-keys", payment{"4711", 4990})
	}, numbers{requests: 3, answers: 3, taken: 3, payments: 3}},
	{"three taps in 800 ms, one key", func(ctx context.Context, c *customer) error {
		return c.tapThrice(ctx, "/payments", payment{"4712", 4990})
	}, numbers{requests: 3, answers: 1, taken: 1, payments: 1}},
	{"the answer is lost, the client asks again", func(ctx context.Context, c *customer) error {
		c.lose = true
		return c.pay(ctx, "/payments", payment{"4713", 4990})
	}, numbers{requests: 2, answers: 1, taken: 1, payments: 1}},
	{"another customer sends the same key", func(ctx context.Context, c *customer) error {
		defer func(name string) { c.name = name }(c.name)
		c.name = "bob"
		return c.pay(ctx, "/payments", payment{"4713", 4990})
	}, numbers{requests: 1, answers: 1, taken: 1, payments: 1}},
	{"the last order once more, with another amount", func(ctx context.Context, c *customer) error {
		return c.pay(ctx, "/payments", payment{"4713", 1})
	}, numbers{requests: 1, answers: 1}},
}

// tell starts the server, runs the steps and checks their numbers.
func (s *service) tell(ctx context.Context, out io.Writer) error {
	serving, stop := context.WithCancel(ctx)
	defer stop()
	address, ended := make(chan string, 1), make(chan error, 1)
	go func() { ended <- s.serve(serving, "127.0.0.1:0", func(a string) { address <- a }) }()
	c := &customer{name: "ann"}
	select {
	case err := <-ended:
		return err
	case c.server = <-address:
	}
	fmt.Fprintf(out, "%-46s %8s %8s | %6s %8s\n", "step", "requests", "answers", "taken", "payments")
	off := 0
	for _, step := range steps {
		n, err := s.play(ctx, c, step)
		if err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
		mark := ""
		if n != step.want {
			mark = fmt.Sprintf("   <- expected %+v", step.want)
			off++
		}
		fmt.Fprintf(out, "%-46s %8d %8d | %6d %8d%s\n", step.what, n.requests, n.answers, n.taken, n.payments, mark)
	}
	fmt.Fprintf(out, "\nThe last answer: %s\n", c.last)
	stop()
	if err := <-ended; err != nil {
		return err
	}
	if off > 0 {
		return fmt.Errorf("%d rows are off", off)
	}
	return nil
}

func (s *service) play(ctx context.Context, c *customer, step step) (n numbers, err error) {
	before, taken := 0, s.gateway.taken()
	count := func(n *int) error { return s.db.QueryRowContext(ctx, "select count(*) from payments").Scan(n) }
	if err := count(&before); err != nil {
		return n, err
	}
	c.requests, c.answers = 0, map[string]bool{}
	if err := step.do(ctx, c); err != nil {
		return n, err
	}
	if err := count(&n.payments); err != nil {
		return n, err
	}
	n.payments -= before
	n.taken = s.gateway.taken() - taken
	n.requests, n.answers = c.requests, len(c.answers)
	return n, nil
}

// customer is the HTTP client of the demonstration.
type customer struct {
	server string
	name   string

	mu       sync.Mutex
	lose     bool // drop the next response
	requests int
	answers  map[string]bool
	last     string
}

// tapThrice pays at once, after 400 and after 800 ms.
func (c *customer) tapThrice(ctx context.Context, path string, p payment) error {
	errs := make([]error, 3)
	var taps sync.WaitGroup
	for i := range errs {
		taps.Go(func() {
			select {
			case <-time.After(time.Duration(i) * 400 * time.Millisecond):
				errs[i] = c.pay(ctx, path, p)
			case <-ctx.Done():
				errs[i] = ctx.Err()
			}
		})
	}
	taps.Wait()
	return errors.Join(errs...)
}

// pay sends a payment under a key that is made of the order, so that it is the same after a
// restart of the client, too.
func (c *customer) pay(ctx context.Context, path string, p payment) error {
	body := fmt.Sprintf(`{"order":%q,"cents":%d}`, p.Order, p.Cents)
	ctx = idempotency.WithKey(ctx, idempotency.KeyOf("pay", p.Order))
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.server+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.SetBasicAuth(c.name, "")
	answer, err := idempotency.NewClient(c).Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(answer.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = strings.TrimSpace(answer.Status + " " + string(text))
	c.answers[c.last] = true
	return err
}

// RoundTrip simulates the network between the customer and the server.
func (c *customer) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := http.DefaultTransport.RoundTrip(r)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if err == nil && c.lose {
		c.lose = false
		_ = answer.Body.Close()
		return nil, errors.New("connection lost")
	}
	return answer, err
}
