package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/task"
)

func neverRespond() bool { return false }

// TestOnlyLostProcessesCount: the connection ends during each run of a request, and an app connects again.
func TestOnlyLostProcessesCount(t *testing.T) {
	reset := func(_ *testPool, ws *websocket.Conn) { _ = ws.CloseNow() }
	for name, tt := range map[string]struct {
		restarts, blocks bool
		end              func(*testPool, *websocket.Conn)
		want             wire.Code
	}{
		"the link breaks":  {end: reset},
		"the process ends": {restarts: true, end: reset, want: wire.Code_APP_CRASHED},
		"the process is blocked": {blocks: true, want: wire.Code_APP_CRASHED, end: func(p *testPool, ws *websocket.Conn) {
			time.Sleep(3 * pingEvery)
			reset(p, ws)
		}},
		"the response is invalid": {want: wire.Code_APP_CRASHED, end: func(p *testPool, ws *websocket.Conn) {
			_ = ws.Write(p.t.Context(), websocket.MessageText, []byte("["))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, done, id := newTestPool(t), make(chan error), "a"
				handle := func() bool {
					if tt.blocks {
						<-t.Context().Done()
					}
					return false
				}
				for i := range 2 * lossesMax {
					if tt.restarts {
						id = fmt.Sprint(i)
					}
					ws := p.connectProcess(id, handle)
					go func() { done <- p.query() }()
					synctest.Wait()
					tt.end(p, ws)
					want := wire.Code_NO_APP
					if i == lossesMax-1 && tt.want != 0 {
						want = tt.want
					}
					if err := <-done; wire.CodeOf(err) != want {
						t.Fatalf("run %d: %v, want %v", i+1, err, want)
					} else if want == tt.want {
						return
					}
				}
				p.connectProcess(id, func() bool { return true })
				if err := p.query(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestUnsteadyLinkIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool(t)
		ws := p.connectProcess("a", neverRespond)
		breakLink := func() {
			_ = ws.CloseNow()
			synctest.Wait()
			ws = p.connectProcess("a", neverRespond)
		}
		breakLink()
		p.wantReported("cart:")
		for range 3 {
			breakLink()
			p.wantReported()
			time.Sleep(steadyAfter / 2)
			p.wantReported()
		}
		time.Sleep(steadyAfter / 2)
		p.wantReported("cart:")
	})
}

// startAttempt runs an attempt in an app of the pool, and sends its error to done. The attempt's reports go nowhere.
func (p *testPool) startAttempt(done chan<- error, info handler.TaskAttempt) {
	run := func(a *task.Attempt) ([]byte, error) {
		result, err := p.RunTask(a)
		done <- err
		return result, err
	}
	task.NewRunner(task.Config{
		Tasks:    map[string]*task.Definition{info.Name: {TaskPolicy: handler.TaskPolicy{Timeout: time.Hour}, Run: run}},
		Call:     func(context.Context, string, string, []byte) ([]byte, error) { return nil, nil },
		HasEnded: func(context.Context, string, uint64, *wire.AttemptRef) bool { return false },
		View:     func(func(*state.Reader)) {},
		Clock:    bubbleClock{began: time.Now()},
		Log:      slog.New(slog.DiscardHandler),
	}).Start(info, func() {})
}

// TestBrokenLinkCostsTaskNothing: a task is already isolated, so that the loss of its app would cost it attempts.
func TestBrokenLinkCostsTaskNothing(t *testing.T) {
	for next, want := range map[string]*wire.TaskLosses{"a": {Count: excusedMax, Excused: excusedMax + 1}, "b": {Count: excusedMax + 1}} {
		synctest.Test(t, func(t *testing.T) {
			p, done := newTestPool(t), make(chan error)
			ws := p.connectProcess("a", neverRespond)
			time.Sleep(time.Minute) // longer than the stagger
			p.startAttempt(done, handler.TaskAttempt{
				Session: "cart:1", Name: "cart:pay", Losses: &wire.TaskLosses{Count: excusedMax, Excused: excusedMax},
			})
			synctest.Wait()
			_ = ws.CloseNow()
			time.Sleep(2 * returnWithin)
			p.connectProcess(next, neverRespond)
			err := <-done
			lost, _ := errors.AsType[task.LostError](err)
			if lost.Losses.GetCount() != want.Count || lost.Losses.GetExcused() != want.Excused {
				t.Errorf("after process %s has connected: %v with the losses %v, want %v", next, err, lost.Losses, want)
			}
		})
	}
}
