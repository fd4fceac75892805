package pause_test

import (
	"fmt"
	"testing"

	"github.com/ackafter/ackafter/inbox/internal/pause"
)

// BenchmarkOpenGate measures the calls that the loop makes for one message.
func BenchmarkOpenGate(b *testing.B) {
	for _, breaker := range []bool{false, true} {
		b.Run(fmt.Sprint("breaker=", breaker), func(b *testing.B) {
			g, ctx := pause.New(pause.Config{Breaker: breaker}), b.Context()
			for b.Loop() {
				g.Wait(ctx, pause.Handle)
				_, ticket := g.Admit(pause.Handle, 1)
				g.Start(ticket)
				g.Committed()
				g.Done(ticket, pause.Succeeded)
			}
		})
	}
}
