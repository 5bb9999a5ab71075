package batontest_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

var song = baton.Stream[none, string, string]("song")

// rollback is a cluster that was rolled back to a build without a workflow, an alarm, a stream and the stream's task.
// The session "s" has all of them, and they are due.
type rollback struct {
	*batontest.Cluster
	t          *testing.T
	isOldBuild atomic.Bool
	// isRolledBack stays set after the first rollback.
	isRolledBack atomic.Bool
	streamEnd    chan error

	mu     sync.Mutex
	events []string
}

func (r *rollback) record(event string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, event)
	return nil
}

func (r *rollback) newMux() *handlers.Mux {
	mux := handlers.NewMux()
	mux.OnAlarmFailure(func(_ *handlers.Tx, name string, _ []byte, _ error) error { return r.record("dropped " + name) })
	if r.isOldBuild.Load() {
		return mux
	}
	done := func(_ *handlers.Tx, result string, err error) error {
		return r.record(fmt.Sprintf("done: %s %v", result, baton.CodeOf(err)))
	}
	ship := handlers.Task(mux, "ship", func(t *handlers.TaskCtx, goods string) (string, error) {
		return goods, handlers.Sleep(t, "wrap", 10*time.Second)
	}, done)
	sing := handlers.Task(mux, "sing", func(t *handlers.TaskCtx, _ string) (string, error) {
		if !r.isRolledBack.Load() {
			<-t.Done()
		}
		return "song", nil
	}, done)
	handlers.HandleStream(mux, song, handlers.StreamHooks[none, string, string]{
		Open: func(tx *handlers.Tx, s *handlers.Stream[string], _ none) error {
			if err := ship.Start(tx, "gift"); err != nil {
				return err
			}
			if err := sing.Start(tx, s.ID()); err != nil {
				return err
			}
			return tx.SetAlarm("remind", time.Now().Add(10*time.Second), nil)
		},
		Close: func(*handlers.Tx, *handlers.Stream[string], handlers.StreamEnd) error { return r.record("close") },
	})
	mux.OnAlarm(func(_ *handlers.Tx, name string, _ []byte) error { return r.record(name) })
	return mux
}

func runRollback(t *testing.T, test func(*testing.T, *rollback)) {
	r := &rollback{}
	batontest.Run(t, r.newMux, func(t *testing.T, c *batontest.Cluster) {
		r.Cluster = c
		r.t = t
		s, err := song.Open(t.Context(), c.Open("ada", baton.OpenOptions{ID: "s", TTL: time.Hour}).Session, none{})
		if err != nil {
			t.Fatal(err)
		}
		c.Settle()
		r.isOldBuild.Store(true)
		c.RestartNodes()
		r.streamEnd = make(chan error, 1)
		r.isRolledBack.Store(true)
		go func() {
			_, err := s.Recv(t.Context())
			r.streamEnd <- err
		}()
		c.Advance(time.Minute)
		test(t, r)
	})
}

func (r *rollback) rollForward() {
	r.isOldBuild.Store(false)
	r.RestartNodes()
	r.Advance(time.Minute)
}

// want checks what the handlers have done. A run that a restart has cut off counts once with its repeat.
func (r *rollback) want(kept int, events ...string) {
	r.t.Helper()
	if got := r.FailedWork("s"); got != kept {
		r.t.Errorf("%d failures are kept, want %d", got, kept)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := slices.Compact(slices.Sorted(slices.Values(r.events))); !slices.Equal(got, events) {
		r.t.Errorf("the handlers have done %q, want %q", got, events)
	}
}

func TestWorkWithoutCodeIsKept(t *testing.T) {
	runRollback(t, func(t *testing.T, r *rollback) {
		select {
		case err := <-r.streamEnd:
			if baton.CodeOf(err) != baton.CodeUnknownMethod {
				t.Errorf("the stream has ended with %v", err)
			}
		default:
			t.Error("the stream's client still waits")
		}
		r.want(4) // also the close hook
		r.rollForward()
		r.Advance(5 * time.Minute)
		r.want(0, "close", "done: gift ok", "done: song ok", "remind")
	})
}

func TestWorkWithoutCodeIsDiscarded(t *testing.T) {
	runRollback(t, func(_ *testing.T, r *rollback) {
		r.DiscardFailures("s")
		r.Advance(time.Minute)
		r.want(2) // the results of the tasks
		r.DiscardFailures("s")
		r.rollForward()
		r.want(0)
	})
}
