package application

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// wantContextErrors runs a request that gets no response, with contexts that end before and during it.
func wantContextErrors(t *testing.T, what string, request func(context.Context) error) {
	check := func(ctx context.Context, want, other error) {
		if err := request(ctx); !errors.Is(err, want) || errors.Is(err, other) || baton.CodeOf(err) != baton.CodeDeadlineExceeded {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(time.Second, cancel)
	check(ctx, context.Canceled, context.DeadlineExceeded)
	check(ctx, context.Canceled, context.DeadlineExceeded)

	ctx, cancel = context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	check(ctx, context.DeadlineExceeded, context.Canceled)
}

func TestRequestsEndWithTheirContext(t *testing.T) {
	var c counter
	var release chan none
	hang := baton.Method[none, none]("hang")
	callHang := func(s baton.Caller) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := hang.Call(ctx, s, none{})
			return err
		}
	}
	queryHang := func(s baton.Caller) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := hang.Query(ctx, s, none{})
			return err
		}
	}
	register := func(mux *handlers.Mux) {
		handlers.HandleRead(mux, hang, func(*handlers.View, none) (none, error) { return <-release, nil })
		c.register(func(task *handlers.TaskCtx, _ int) (string, error) {
			wantContextErrors(t, "a task's call", callHang(task))
			return "done", nil
		})(mux)
	}
	run(t, register, func(t *testing.T, a *app) {
		release = make(chan none)
		wantContextErrors(t, "a client's call", callHang(a.open("1")))
		wantContextErrors(t, "a client's query", queryHang(a.open("2")))
		wantContextErrors(t, "a node's query", queryHang(a.Backend().Session(a.open("3").ID())))
		wantContextErrors(t, "a node's call", callHang(a.Backend().Session(a.open("4").ID())))
		a.do(a.open("5"), c.start(0))
		a.Advance(3 * time.Second)
		close(release)
		a.AwaitTasks("5")
		a.wantJournal("5", "done ok")
	})
}

func TestRequestsOfAStreamEndWithTheirContext(t *testing.T) {
	var isHeld atomic.Bool
	hold := func(tx *handlers.Tx, s *talkServer, m string) error {
		if isHeld.Load() {
			return handlers.ErrLater
		}
		return countAndEcho(tx, s, m)
	}
	run(t, serveTalk(talkHooks{Message: hold}), func(t *testing.T, a *app) {
		isHeld.Store(true)
		s := a.open("s")
		st := openTalk(t, s, 0)
		sendNumbers(t, st, 0, 1, 256<<10) // it fills the window
		wantContextErrors(t, "Send", func(ctx context.Context) error { return st.Send(ctx, "never") })
		wantContextErrors(t, "Recv", func(ctx context.Context) error {
			_, err := st.Recv(ctx)
			return err
		})
		wantContextErrors(t, "Close", func(ctx context.Context) error {
			closing := openTalk(t, s, 0)
			sendNumbers(t, closing, 0, 1, 0)
			return closing.Close(ctx)
		})

		// The stream goes on, without the messages whose contexts have ended.
		isHeld.Store(false)
		sendNumbers(t, st, 1, 2, 0)
		st.CloseSend()
		recvNumbers(t, st, 0, 2)
		wantEOF(t, st)
	})
}

func TestCancelledContextOpensNoSession(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, byClient := a.Client("ada").Open(ctx, baton.OpenOptions{ID: "s"})
		_, _, byNode := a.Backend().OpenSession(ctx, server.SessionOptions{ID: "s"})
		if !errors.Is(byClient, context.Canceled) || !errors.Is(byNode, context.Canceled) || a.Owner("s") != "" {
			t.Errorf("got %v and %v, and the owner %q", byClient, byNode, a.Owner("s"))
		}
	})
}

func TestErrorsOfATaskMatchItsContext(t *testing.T) {
	var c counter
	work := func(task *handlers.TaskCtx, _ int) (string, error) {
		<-task.Done()
		if err := task.Emit(1); !errors.Is(err, task.Err()) {
			t.Errorf("%v does not match %v", err, task.Err())
		}
		return "", nil
	}
	run(t, c.register(work, handlers.TaskTimeout(time.Minute)), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, c.start(0))
		a.Advance(90 * time.Second)
		rig.Must(t, s.Destroy(t.Context()))
		a.Advance(time.Second)
	})
}

func TestContextThatDerivesFromATaskTimesOutWithIt(t *testing.T) {
	var c counter
	work := func(task *handlers.TaskCtx, _ int) (string, error) {
		ctx, cancel := context.WithTimeout(task, time.Hour)
		defer cancel()
		<-ctx.Done()
		if ctx.Err() != context.DeadlineExceeded || baton.CodeOf(context.Cause(ctx)) != baton.CodeTaskLost {
			t.Errorf("the context has ended with %v, because of %v", ctx.Err(), context.Cause(ctx))
		}
		return "", nil
	}
	run(t, c.register(work, handlers.TaskAttempts(1)), func(t *testing.T, a *app) {
		a.do(a.open("s"), c.start(0))
		a.AwaitTasks("s")
	})
}
