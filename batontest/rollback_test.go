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
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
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

func TestWorkWithoutCodeWaits(t *testing.T) {
	runRollback(t, func(t *testing.T, r *rollback) {
		if got, want := r.MissingHandlers("s"), []string{"alarms", `the task "ship"`, `the task "sing"`}; !slices.Equal(got, want) {
			t.Errorf("the missing handlers are %q, want %q", got, want)
		}
		r.want(0)
		r.rollForward()
		r.want(0, "done: gift ok", "done: song ok", "remind")
	})
}

func TestWorkWithoutCodeIsKept(t *testing.T) {
	runRollback(t, func(t *testing.T, r *rollback) {
		r.Advance(handler.MissingHandlerWait)
		r.want(3)
		select {
		case err := <-r.streamEnd:
			if baton.CodeOf(err) != baton.CodeUnknownMethod {
				t.Errorf("the stream has ended with %v", err)
			}
		default:
			t.Error("the stream's client still waits")
		}
		r.Advance(handler.MissingHandlerWait)
		r.want(4) // also the close hook
		if got := r.MissingHandlers("s"); len(got) > 0 {
			t.Errorf("the missing handlers are still %q", got)
		}

		r.rollForward()
		r.Advance(10 * time.Minute)
		r.want(2, "done: gift ok", "done: song ok")
		if err := r.RetryFailures("s"); err != nil {
			t.Error(err)
		}
		r.want(0, "close", "done: gift ok", "done: song ok", "remind")
	})
}

func TestWorkWithoutCodeIsDiscarded(t *testing.T) {
	runRollback(t, func(_ *testing.T, r *rollback) {
		r.Advance(handler.MissingHandlerWait)
		r.DiscardFailures("s")
		r.Advance(handler.MissingHandlerWait + time.Minute)
		r.want(3) // the results of the tasks, and the close hook
		r.DiscardFailures("s")
		r.rollForward()
		r.want(0)
	})
}

func TestWorkWithoutCodeOutlastsADeploy(t *testing.T) {
	runRollback(t, func(t *testing.T, r *rollback) {
		res := r.Log().Commit(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
			Id: "canary", Name: "canary", Version: "v2", Nonce: []byte("nonce-of-canary!"),
			Endpoint: &wire.Endpoint{Host: "canary", UserPort: 1, MgmtPort: 2},
		}}})[0]
		if res.GetCode() != wire.Code_OK {
			t.Fatal(res.GetCode())
		}
		r.Advance(2 * handler.MissingHandlerWait)
		r.want(0)
		if got := r.MissingHandlers("s"); len(got) != 3 {
			t.Errorf("the missing handlers are %q", got)
		}
	})
}
