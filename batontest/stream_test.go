package batontest_test

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

// A stream's timer is always due. That must neither keep the cluster from settling, nor hide a later alarm.
func TestStreamLastsUntilItsClientIsDropped(t *testing.T) {
	talk := baton.Stream[struct{}, string, string]("talk")
	ends := baton.Topic[string]("ends")
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		handlers.HandleStream(mux, talk, handlers.StreamHooks[struct{}, string, string]{
			Open: func(tx *handlers.Tx, _ *handlers.Stream[string], _ struct{}) error {
				return tx.SetAlarm("ring", time.Now().Add(24*time.Hour), nil)
			},
			Close: func(tx *handlers.Tx, _ *handlers.Stream[string], end handlers.StreamEnd) error {
				return ends.Push(tx, string(end.Reason))
			},
		})
		mux.OnAlarm(func(tx *handlers.Tx, name string, _ []byte) error {
			return handlers.OpenStreams(tx, talk)[0].Send(name)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		ada := c.Open("ada", baton.OpenOptions{Shared: true})
		bob := c.Join("bob", ada)
		s, err := talk.Open(t.Context(), ada.Session, struct{}{})
		if err != nil {
			t.Fatal(err)
		}
		c.AwaitTasks(ada.ID())
		began := time.Now()
		if got, err := s.Recv(t.Context()); got != "ring" || time.Since(began).Round(time.Second) != 24*time.Hour {
			t.Fatalf("got %q, %v after %v of virtual time", got, err, time.Since(began))
		}
		ada.Drop()
		c.Advance(time.Minute - time.Second)
		if got := batontest.Received(bob, ends); len(got) != 0 {
			t.Fatalf("the stream has closed early: %v", got)
		}
		c.Advance(time.Second)
		if got := batontest.Received(bob, ends); len(got) != 1 || got[0] != "lost" {
			t.Fatalf("the stream has closed as %v", got)
		}
	})
}

func TestStreamOfATaskWaitsForSpaceOnlySoLong(t *testing.T) {
	numbers := baton.Stream[struct{}, struct{}, int]("numbers")
	// The task sends so many numbers, one each minute. It then returns a result that needs space too.
	newMux := func(count int) *handlers.Mux {
		mux := handlers.NewMux()
		send := func(t *handlers.TaskCtx, _ struct{}) ([]byte, error) {
			for n := range count {
				if err := handlers.TaskStream(t, numbers, t.Key()).Send(n, n); err != nil {
					return nil, err
				}
				select {
				case <-time.After(time.Minute):
				case <-t.Done():
				}
			}
			return make([]byte, 1000), nil
		}
		task := handlers.Task(mux, "send", send, func(*handlers.Tx, []byte, error) error { return nil })
		handlers.HandleStream(mux, numbers, handlers.StreamHooks[struct{}, struct{}, int]{
			Open: func(tx *handlers.Tx, s *handlers.Stream[int], _ struct{}) error {
				return task.WithKey(s.ID()).Start(tx, struct{}{})
			},
		})
		return mux
	}
	for name, count := range map[string]int{"a message": 5, "the result": 3} {
		t.Run(name, func(t *testing.T) {
			batontest.Run(t, func() *handlers.Mux { return newMux(count) }, func(t *testing.T, c *batontest.Cluster) {
				isResult := name == "the result"
				setLimit := func(bytes uint64) {
					limits := &wire.SetLimits{ItemBytesMax: bytes} // no quota refuses a message
					if isResult {
						limits.IdentityQuota = &wire.Quota{Bytes: bytes}
					}
					if res := c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: limits}})[0]; res.GetCode() != wire.Code_OK {
						t.Fatal(res)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				s, err := numbers.Open(ctx, c.Open("ada", baton.OpenOptions{}).Session, struct{}{})
				if err != nil {
					t.Fatal(err)
				}
				// Each of two messages waits for 20 seconds. Those waits do not add up.
				for want := range 3 {
					if got, err := s.Recv(ctx); got != want || err != nil {
						t.Fatalf("got %d, %v; want %d", got, err, want)
					}
					setLimit(1)
					if want < 2 {
						c.Advance(time.Duration(80-20*want) * time.Second)
						setLimit(1 << 30)
					}
				}
				want := baton.CodeCollectionsFull
				if isResult {
					want = baton.CodeQuotaExceeded
				}
				if got, err := s.Recv(ctx); baton.CodeOf(err) != want {
					t.Errorf("got %d, %v", got, err)
				}
			})
		})
	}
}
