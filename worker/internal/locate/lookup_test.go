package locate

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// TestGuessersWaitTogether: clients that ask for unknown sessions share a catch-up, but not
// one that began before they asked: it may have missed their session.
func TestGuessersWaitTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, done, gate := 0, atomic.Int32{}, make(chan struct{})
		r := New(t.Context(), Config{Spawn: func(f func()) { go f() }, CatchUp: func(context.Context) error {
			began++
			<-gate
			return nil
		}})
		ask := func() {
			if r.CatchUp(t.Context()) == nil {
				done.Add(1)
			}
		}
		go ask()
		synctest.Wait()
		for range 50 {
			go ask()
		}
		for _, want := range []int32{1, 51} {
			synctest.Wait()
			gate <- struct{}{}
			synctest.Wait()
			if done.Load() != want {
				t.Errorf("%d clients have an answer, want %d", done.Load(), want)
			}
		}
		if began != 2 {
			t.Errorf("%d catch-ups for 51 clients", began)
		}
	})
}
