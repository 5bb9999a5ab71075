package app

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// offer offers a caller's queries for three seconds, one at each interval, and runs those that are admitted. It returns
// how many were refused, and the longest time that an admitted query of the last second took.
func (p *testPool) offer(caller wire.CallerKey, interval time.Duration) (refused int, longest time.Duration) {
	var mu sync.Mutex
	var queries sync.WaitGroup
	for offset := time.Duration(0); offset < 3*time.Second; offset += interval {
		time.Sleep(interval)
		if (Router{Pool: p.Pool}).AdmitRun("cart:1", "get", false, caller) > 0 {
			refused++
			continue
		}
		queries.Go(func() {
			began := time.Now() // in the bubble's time
			user := caller
			if caller.Kind == wire.CallerToken {
				user = wire.CallerKey{} // a back end takes no turns
			}
			if err := p.queryAs(p.t.Context(), user); err != nil {
				p.t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			if offset > 2*time.Second {
				longest = max(longest, time.Since(began))
			}
		})
	}
	queries.Wait()
	return refused, longest
}

func TestAppShedsWhatItCannotServe(t *testing.T) {
	const runTime = 20 * time.Millisecond
	for name, caller := range map[string]wire.CallerKey{
		"a back end waits for the thread": {Kind: wire.CallerToken, Name: "shop"},
		"a user waits for turns":          userKey("eve"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestPool(t)
				p.connect(func() bool {
					time.Sleep(runTime)
					return true
				})
				if refused, _ := p.offer(caller, runTime*10/7); refused > 0 {
					t.Errorf("%d queries were refused at 0.7 of the capacity", refused)
				}

				var others sync.WaitGroup
				others.Go(func() {
					if refused, _ := p.offer(userKey("ada"), 15*runTime); refused > 0 {
						t.Errorf("%d queries of a modest user were refused", refused)
					}
				})
				refused, longest := p.offer(caller, runTime/3)
				others.Wait()
				if refused < 200 || longest > time.Second {
					t.Errorf("%d of 450 queries were refused, and one took %v", refused, longest)
				}

				if refused, _ := p.offer(caller, 2*runTime); refused > 0 {
					t.Errorf("%d queries were refused after the overload", refused)
				}
			})
		})
	}
}

func TestAppThatIsTooBusyForPingsStillSheds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, runs := newTestPool(t), 0
		p.connect(func() bool {
			runs++
			if runs > 10 {
				<-t.Context().Done()
				return false
			}
			time.Sleep(20 * time.Millisecond)
			return true
		})
		ctx, cancel := context.WithCancel(t.Context())
		var queries sync.WaitGroup
		for range 40 {
			queries.Go(func() { _ = p.queryAs(ctx, wire.CallerKey{}) })
		}
		time.Sleep((silentAfter + 2) * pingEvery)
		if _, err := p.choose("cart:1", kindCall, "get"); wire.CodeOf(err) != wire.Code_NO_APP {
			t.Errorf("the app is not silent: %v", err)
		}
		router := Router{Pool: p.Pool}
		if router.AdmitRun("cart:1", "get", false, userKey("eve")) == 0 {
			t.Error("a request was admitted")
		}
		if router.AdmitRun("room:1", "get", false, userKey("eve")) > 0 {
			t.Error("a request for another app was refused")
		}
		cancel()
		queries.Wait()
	})
}
