package app

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

func userKey(name string) wire.CallerKey { return wire.CallerKey{Kind: wire.CallerUser, Name: name} }

// cancellableCaller gives up when its context ends.
type cancellableCaller struct {
	handler.Caller
	ctx context.Context
}

func (c cancellableCaller) Context() context.Context { return c.ctx }

func (p *testPool) queryAs(ctx context.Context, user wire.CallerKey) error {
	r := handlertest.Request()
	r.Fence.Session = "cart:1"
	r.User = user
	r.Caller = cancellableCaller{r.Caller, ctx}
	view := handler.NewView(&handler.Guard{Application: Router{Application: noHooks{}, Pool: p.Pool}}, new(handlertest.Session), 1, r)
	_, err := (&run{pool: p.Pool, view: &view, req: &request{Kind: kindQuery, Name: "get"}}).execute()
	return err
}

// P9: a user waits behind a few runs of another, however many that one has sent, and also if it cancels them.
func TestUsersTakeTurns(t *testing.T) {
	const runTime = 30 * time.Millisecond
	for name, patience := range map[string]time.Duration{"waiting": time.Hour, "cancelling": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestPool(t)
				p.connect(func() bool {
					time.Sleep(runTime)
					return true
				})
				var queries sync.WaitGroup
				for range 20 {
					queries.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), patience)
						defer cancel()
						_ = p.queryAs(ctx, userKey("eve"))
					})
					time.Sleep(2 * time.Millisecond)
				}
				began := time.Now() // the bubble's time counts the runs
				if err := p.queryAs(t.Context(), userKey("ada")); err != nil {
					t.Error(err)
				}
				if runs := time.Since(began) / runTime; runs > turnsMax+1 {
					t.Errorf("Ada's query has taken the time of %d runs", runs)
				}
				queries.Wait()
			})
		})
	}
}

// Handlers that wait for something else leave the app's thread free, and so run side by side.
func TestWaitingRunsHoldNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool(t)
		begun := make(chan bool, 100)
		p.connect(func() bool {
			begun <- true
			return false
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var queries sync.WaitGroup
		for range cap(begun) {
			queries.Go(func() { _ = p.queryAs(ctx, userKey("ada")) })
		}
		queries.Wait()
		if len(begun) != cap(begun) {
			t.Errorf("%d runs have begun", len(begun))
		}
	})
}

// busyApp returns the turns of an app that answers no ping, and the charges that they make.
func busyApp(t *testing.T) (*turns, *[]time.Duration) {
	var charges []time.Duration
	return &turns{
		ping: func() <-chan struct{} { return nil }, lost: t.Context().Done(),
		charge: func(_ wire.CallerKey, spent time.Duration) { charges = append(charges, spent) },
	}, &charges
}

func TestCallDoesNotHoldUpItsSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, _ := busyApp(t)
		var last *turn
		for range turnsMax {
			last, _ = ts.take(t.Context(), userKey("eve"), false, nil)
		}
		go func() { _, _ = ts.take(t.Context(), userKey("eve"), false, nil) }()
		if _, err := ts.take(t.Context(), userKey("eve"), true, nil); err != errNoTurn {
			t.Errorf("a call without a turn: %v", err)
		}
		time.AfterFunc(time.Millisecond, last.end)
		if _, err := ts.take(t.Context(), userKey("eve"), true, nil); err != nil {
			t.Errorf("a call does not go ahead of a query: %v", err)
		}
		if _, err := ts.take(t.Context(), wire.CallerKey{}, true, nil); err != nil {
			t.Errorf("a back end waits: %v", err)
		}
	})
}

func TestTimeBeyondTheAllowanceIsCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ts, charges := busyApp(t)
		first, _ := ts.take(t.Context(), userKey("eve"), true, nil)
		ts.addUsage(first.account(), allowance)
		if _, err := ts.take(t.Context(), userKey("eve"), true, nil); err != errNoTurn {
			t.Errorf("a user with slow handlers has a second turn: %v", err)
		}
		time.Sleep(10*refillDivisor*time.Millisecond - callPatience)
		ts.addUsage(first.account(), 30*time.Millisecond)
		ts.addUsage(first.account(), time.Hour)
		ts.addUsage(first.account()+1, time.Hour)
		if want := []time.Duration{20 * time.Millisecond, chargeMax}; !slices.Equal(*charges, want) {
			t.Errorf("charged %v, want %v", *charges, want)
		}
		first.end()
		time.Sleep(2 * shareLife)
		for _, name := range []string{"ada", "bob"} {
			_, _ = ts.take(t.Context(), userKey(name), true, nil)
		}
		if len(ts.byUser) != 2 || len(ts.byAccount) != 2 {
			t.Errorf("%d users and %d accounts are kept", len(ts.byUser), len(ts.byAccount))
		}
	})
}
