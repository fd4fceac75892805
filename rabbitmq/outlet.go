package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/internal/adapter"
)

// item is a message on its way to the broker.
type item struct {
	amqp.Publishing
	key  string
	ctx  context.Context // of its Publish; the item is not sent after it has ended
	done chan error      // receives the item's result, once

	suspect bool // it was unconfirmed when the broker closed the channel because of a message

	// The outlet's mutex guards these.
	number   uint64 // its sequence number; 0 until it is written
	returned *amqp.Return
}

// outlet is an AMQP channel for publishing. One goroutine writes, so that a caller can stop waiting for
// a blocked broker. Another reads the confirms and returns.
type outlet struct {
	conn      *connection
	ch        *amqp.Channel
	exchange  string
	mandatory bool
	items     chan *item
	drained   chan struct{} // signals that sent has become empty
	closed    chan *amqp.Error
	running   sync.WaitGroup
	dead      chan struct{} // closed when the channel has ended
	err       error         // why; set before dead is closed

	// The broker has accepted these, or it will discard everything that follows. Only write uses them.
	largest int    // body size
	user    string // user-id; with a token, the broker's name for the user can differ from the login

	mu   sync.Mutex
	sent map[uint64]*item // unconfirmed items, by sequence number
	flow chan struct{}    // closed when an alarm ends; nil without an alarm
	why  string           // the reason for the alarm
	last time.Time        // of the latest confirm
}

// openOutlet opens a channel with confirms.
func openOutlet(ctx context.Context, conn *connection, exchange string, mandatory bool) (*outlet, error) {
	o := &outlet{
		conn: conn, exchange: exchange, mandatory: mandatory,
		items: make(chan *item), drained: make(chan struct{}, 1), dead: make(chan struct{}), sent: make(map[uint64]*item),
	}
	err := conn.call(ctx, func() (err error) {
		if o.ch, err = conn.Channel(); err != nil {
			return err
		}
		return o.ch.Confirm(false)
	})
	if err != nil {
		return nil, fmt.Errorf("open a channel: %w", err)
	}
	// The library blocks unless these channels are read. They are unbuffered, so that a message's return
	// is seen before its confirm.
	returns := o.ch.NotifyReturn(make(chan amqp.Return))
	confirms := o.ch.NotifyPublish(make(chan amqp.Confirmation))
	o.closed = o.ch.NotifyClose(make(chan *amqp.Error, 1))
	o.running.Go(func() { o.listen(returns, confirms) })
	return o, nil
}

// start begins to write.
func (o *outlet) start() { o.running.Go(o.write) }

// listen reads returns and confirms until the channel ends.
func (o *outlet) listen(returns <-chan amqp.Return, confirms <-chan amqp.Confirmation) {
	for returns != nil || confirms != nil {
		select {
		case r, ok := <-returns:
			if !ok {
				returns = nil
				continue
			}
			o.returned(&r)
		case c, ok := <-confirms:
			if !ok {
				confirms = nil
				continue
			}
			o.confirmed(c)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.err = channelError(<-o.closed)
	if len(o.sent) > 0 {
		_ = o.conn.raw.Close() // Their calls may return before the library has closed it.
	}
	close(o.dead)
	outcome := o.err
	if len(o.sent) == 1 {
		outcome = cmp.Or(blame(o.err), o.err)
	}
	for _, it := range o.sent {
		it.done <- outcome
	}
	o.sent = nil
}

// returned marks an unroutable message. A return has no sequence number, but the broker responds in
// order, so it belongs to the first item with the same id and routing key.
func (o *outlet) returned(r *amqp.Return) {
	o.mu.Lock()
	defer o.mu.Unlock()
	first := uint64(0)
	for number, it := range o.sent {
		if it.MessageId == r.MessageId && it.key == r.RoutingKey && it.returned == nil && (first == 0 || number < first) {
			first = number
		}
	}
	if first > 0 {
		o.sent[first].returned = r
	}
}

func (o *outlet) confirmed(c amqp.Confirmation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	it := o.sent[c.DeliveryTag]
	if it == nil {
		return
	}
	if delete(o.sent, c.DeliveryTag); len(o.sent) == 0 {
		adapter.Notify(o.drained)
	}
	o.last = time.Now()
	switch {
	case it.returned != nil:
		it.done <- &messageError{fmt.Errorf("%w: %d %s", ErrUnroutable, it.returned.ReplyCode, it.returned.ReplyText)}
	case !c.Ack:
		it.done <- ErrRefused
	default:
		it.done <- nil
	}
}

// write publishes items until the channel ends.
func (o *outlet) write() {
	for {
		select {
		case <-o.dead:
			return
		case it := <-o.items:
			p := withLogin(it.Publishing, o.conn.login)
			err := o.prepare(it, &p)
			o.mu.Lock()
			if o.sent == nil { // The channel has ended.
				o.mu.Unlock()
				it.done <- o.err
				return
			}
			// With the mutex held, either this sees the end of the context or await sees the item.
			if err = cmp.Or(err, it.ctx.Err()); err != nil {
				o.mu.Unlock()
				it.done <- err
				continue
			}
			number := o.ch.GetNextPublishSeqNo()
			it.number, o.sent[number] = number, it
			o.mu.Unlock()
			if err := o.ch.PublishWithContext(it.ctx, o.exchange, it.key, o.mandatory, false, p); err != nil {
				o.unsent(number, it, err)
				continue
			}
			o.largest, o.user = max(o.largest, len(it.Body)), cmp.Or(p.UserId, o.user)
		}
	}
}

// prepare waits until an item may be written as p.
func (o *outlet) prepare(it *item, p *amqp.Publishing) error {
	if n, most := propertyBytes(p), o.conn.Config.FrameSize-frameOverhead; most > 0 && n > most {
		return &messageError{fmt.Errorf("%w: its headers have %d bytes, the broker's frame_max allows %d", ErrTooLarge, n, most)}
	}
	// A channel that the broker closes loses the confirms of stored messages, which are then sent again.
	// So a message that may cause this waits for them.
	otherUser := p.UserId != "" && p.UserId != o.user
	if it.suspect || len(it.Body) > o.largest || otherUser || doubtful(p) {
		if err := o.drain(it.ctx); err != nil {
			return err
		}
	}
	if err := o.writable(it.ctx); err != nil {
		return err
	}
	return o.probe(it.ctx)
}

// drain waits until no item is unconfirmed.
func (o *outlet) drain(ctx context.Context) error {
	for {
		o.mu.Lock()
		unconfirmed := len(o.sent)
		o.mu.Unlock()
		if unconfirmed == 0 {
			return nil
		}
		select {
		case <-o.drained:
		case <-o.dead:
			return o.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// probe waits for the broker to answer a request that changes nothing, if the outlet has been idle.
func (o *outlet) probe(ctx context.Context) error {
	o.mu.Lock()
	idle := len(o.sent) == 0 && time.Since(o.last) > adapter.ProbeAfter
	o.mu.Unlock()
	if !idle {
		return nil
	}
	return o.conn.call(ctx, func() error { return o.ch.Qos(0, 0, false) })
}

// await returns an item's result, and whether it was written. If the item's context ends first, it makes
// sure that no more of the item is sent. The item must not be used again then.
//
// During an alarm the connection stays. The broker has read the message already, and would hold one
// more copy for each new connection. It also reports the end of the alarm only on this one.
func (o *outlet) await(it *item) (written bool, outcome error) {
	select {
	case outcome = <-it.done:
		return it.number > 0, outcome
	case <-it.ctx.Done():
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(it.done) > 0 {
		return it.number > 0, <-it.done
	}
	if o.sent[it.number] == it && o.flow == nil {
		_ = o.conn.raw.Close()
	}
	return it.number > 0, it.ctx.Err()
}

// unsent fails an item that could not be written. It closes the connection, unless the cause was the end
// of the item's context.
func (o *outlet) unsent(number uint64, it *item, err error) {
	if errors.Is(err, amqp.ErrClosed) {
		// listen fails it with the reason. Until then no other item may be written: the library has taken
		// the number back, so the next item would replace this one in sent.
		<-o.dead
		return
	}
	o.mu.Lock()
	if o.sent[number] == it {
		delete(o.sent, number)
		it.done <- err
	}
	o.mu.Unlock()
	if it.ctx.Err() == nil || !errors.Is(err, it.ctx.Err()) {
		_ = o.conn.raw.Close()
	}
}

// writable waits until the broker has no alarm.
func (o *outlet) writable(ctx context.Context) error {
	for {
		o.mu.Lock()
		flow := o.flow
		o.mu.Unlock()
		if flow == nil {
			return ctx.Err()
		}
		select {
		case <-flow:
		case <-ctx.Done():
			return ctx.Err()
		case <-o.dead:
			return o.err
		}
	}
}

// alarm records the start or the end of an alarm.
func (o *outlet) alarm(b amqp.Blocking) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case b.Active && o.flow == nil:
		o.flow, o.why = make(chan struct{}), b.Reason
	case !b.Active && o.flow != nil:
		close(o.flow)
		o.flow, o.why = nil, ""
	}
}

// blocked reports whether the broker has an alarm, and its reason.
func (o *outlet) blocked() (why string, is bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.why, o.flow != nil
}

// isDead reports whether the channel has ended.
func (o *outlet) isDead() bool {
	select {
	case <-o.dead:
		return true
	default:
		return false
	}
}

// shut ends the outlet and its connection.
func (o *outlet) shut(ctx context.Context) error {
	err := o.conn.shut(ctx)
	o.running.Wait()
	return err
}
