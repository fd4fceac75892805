package farnet

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestFarConn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		const rtt = 3 * time.Millisecond
		far := newFarConn(client, rtt)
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
