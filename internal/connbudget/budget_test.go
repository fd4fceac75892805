package connbudget_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/connbudget"
)

func TestBriefWritesGoFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b connbudget.Budget
		user := func() context.Context { return connbudget.With(t.Context(), connbudget.Use{}) }
		holder, err := b.EnterWriter(user(), time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		var order []int // The write lock guards it.
		var writers sync.WaitGroup
		for i, ctx := range []context.Context{user(), connbudget.WithoutHandler(user()), user(), connbudget.WithoutHandler(user())} {
			writers.Go(func() {
				slot, err := b.EnterWriter(ctx, time.Time{})
				if err != nil {
					t.Error(err)
					return
				}
				order = append(order, i)
				slot.Leave()
			})
			synctest.Wait()
		}
		holder.Leave()
		writers.Wait()
		if want := []int{1, 3, 0, 2}; !slices.Equal(order, want) {
			t.Errorf("order %v, want %v", order, want)
		}
	})
}
