package farnet

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestFarConn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		const rtt = 3 * time.Millisecond
		far := newFarConn(client, rtt, runtimeClock{})
		go func() {
			for range 2 { // Two answers at once arrive together.
				_, _ = server.Write([]byte("answer"))
			}
		}()
		began := time.Now()
		b := make([]byte, len("answeranswer"))
		if _, err := io.ReadFull(far, b); err != nil || string(b) != "answeranswer" {
			t.Errorf("read %q, %v", b, err)
		}
		if took := time.Since(began); took != rtt {
			t.Errorf("the answers took %v, want %v", took, rtt)
		}
		if err := far.SetDeadline(time.Now()); err != nil {
			t.Error(err)
		}
		if _, err := far.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("after the deadline: %v", err)
		}
		if err := far.Close(); err != nil {
			t.Error(err)
		}
	})
}

// BenchmarkRoundTrip shows the round trip that four connections with an added millisecond really have. The server's
// time to respond varies, as a database's does, and is left out.
func BenchmarkRoundTrip(b *testing.B) {
	listener, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer listener.Close()
	var ends sync.WaitGroup
	var total atomic.Int64
	const connections = 4
	for range connections {
		client, err := Dialer(time.Millisecond)(b.Context(), "tcp", listener.Addr().String())
		server, acceptErr := listener.Accept()
		if err := errors.Join(err, acceptErr); err != nil {
			b.Fatal(err)
		}
		ends.Go(func() {
			defer server.Close()
			defer client.Close()
			for range b.N {
				for until := time.Now().Add(rand.N(200 * time.Microsecond)); time.Now().Before(until); {
					runtime.Gosched()
				}
				sent, data := time.Now(), []byte{0}
				_, writeErr := server.Write(data)
				if _, err := client.Read(data); errors.Join(writeErr, err) != nil {
					b.Error(writeErr, err)
					return
				}
				total.Add(int64(time.Since(sent)))
			}
		})
	}
	ends.Wait()
	b.ReportMetric(float64(total.Load())/float64(connections*b.N), "ns/op")
}
