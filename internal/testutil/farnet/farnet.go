// Package farnet adds latency to connections, for tests and benchmarks of a distant server.
package farnet

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// Dialer returns a dialer for connections whose round trips take rtt longer, as to a
// server in another zone.
func Dialer(rtt time.Duration) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return newFarConn(conn, rtt), nil
	}
}

// farConn is a connection that delays incoming data.
type farConn struct {
	net.Conn
	arrived net.Conn
	ends    sync.WaitGroup
}

// parcel is delayed data and its arrival time.
type parcel struct {
	data []byte
	due  time.Time
}

func newFarConn(conn net.Conn, rtt time.Duration) *farConn {
	here, there := net.Pipe()
	f := &farConn{Conn: conn, arrived: here}
	under := make(chan parcel, 1024)
	f.ends.Go(func() {
		defer close(under)
		for {
			data := make([]byte, 16<<10)
			n, err := conn.Read(data)
			if n > 0 {
				under <- parcel{data[:n], time.Now().Add(rtt)}
			}
			if err != nil {
				return
			}
		}
	})
	f.ends.Go(func() {
		defer func() { _ = there.Close() }()
		for p := range under {
			time.Sleep(time.Until(p.due)) //nolint:forbidigo // The delay is what it is for.

			_, _ = there.Write(p.data) // It fails once nobody reads any more.
		}
	})
	return f
}

func (f *farConn) Read(b []byte) (int, error) { return f.arrived.Read(b) }

func (f *farConn) SetReadDeadline(t time.Time) error { return f.arrived.SetReadDeadline(t) }

func (f *farConn) SetDeadline(t time.Time) error {
	return errors.Join(f.SetReadDeadline(t), f.SetWriteDeadline(t))
}

func (f *farConn) Close() error {
	err := errors.Join(f.arrived.Close(), f.Conn.Close())
	f.ends.Wait()
	return err
}
