package app

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

// protectedCaller records the calls of Protect.
type protectedCaller struct {
	handler.Caller
	protections chan bool
}

func (c protectedCaller) Protect(first bool) error {
	c.protections <- first
	return nil
}

// startedRun is a run of the session game:1.
type startedRun struct {
	protections chan bool
	done        chan error
}

func (p *testPool) startRun(kind, name string) startedRun {
	s := startedRun{make(chan bool, 10), make(chan error, 1)}
	r := handlertest.Request()
	r.Fence.Session = "game:1"
	r.Caller = protectedCaller{r.Caller, s.protections}
	tx := handler.NewOverlay(&handler.Guard{Application: Router{Application: noHooks{}, Pool: p.Pool}}, new(handlertest.Session), 1).
		Begin(r)
	go func() {
		_, err := (&run{pool: p.Pool, tx: tx, view: tx.View(), req: &request{Kind: kind, Name: name}}).execute()
		s.done <- err
	}()
	synctest.Wait()
	return s
}

func (p *testPool) wantPostponed(kind, name string) {
	p.t.Helper()
	select {
	case err := <-p.startRun(kind, name).done:
		if _, ok := err.(handler.NotRunError); !ok {
			p.t.Fatalf("the run has ended with %v", err)
		}
	default:
		p.t.Fatal("an app has got the run")
	}
}

// finishRun responds to the app's latest run, whose id follows that of its room.
func (a *scriptedApp) finishRun(r startedRun, members string) {
	a.t.Helper()
	a.want("run")
	a.send(`{"type":"result","id":%d%s}`, a.room+1, members)
	if err := <-r.done; err != nil {
		a.t.Fatal(err)
	}
}

func TestRunOnMemoryIsProtected(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		r := g.startRun(kindCall, "score")
		a.finishRun(r, "")
		if len(r.protections) != 1 || !<-r.protections {
			t.Error("the run is not protected from its caller and from the Writes before it")
		}
	})
}

func TestRoomIsHandedToTheAppThatHasTheHandler(t *testing.T) {
	for _, kind := range []string{kindCall, kindAlarm} {
		runGame(t, func(g *game, old *scriptedApp) {
			for range 8 {
				g.connectGame()
			}
			next := g.connectVersion("cheer")
			g.wantPostponed(kind, "cheer")
			old.want("stop")
			g.wantPostponed(kind, "score") // the save waits for no later run
			old.send(`{"type":"result","id":%d}`, old.room)
			next.want("room")
			g.wantPostponed(kind, "score") // it does not take the room back yet
			next.finishRun(g.startRun(kind, "cheer"), "")
			time.Sleep(handoverEvery)
			g.wantPostponed(kind, "score")
			next.want("stop")
		})
	}
}

func TestSaveWaitsForTheRunningHandler(t *testing.T) {
	runGame(t, func(g *game, old *scriptedApp) {
		g.call = func(context.Context, []byte) ([]byte, error) {
			time.Sleep(3 * stopTimeout)
			return nil, nil
		}
		next := g.connectGame()
		old.send(`{"type":"leaving"}`)
		old.want("stop")
		g.wantPostponed(kindCall, "score")
		old.send(`{"type":"call","id":%d,"kind":"save"}`, old.room)
		time.Sleep(3 * stopTimeout)
		old.want("reply")
		next.want()
		old.send(`{"type":"result","id":%d}`, old.room)
		next.want("room")
		if n := g.Stats().Unsaved; n != 0 {
			t.Errorf("%d saves count as failed", n)
		}
	})
}

func TestMoveFailsAtItsDeadlineInsteadOfLosingTheMemory(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		ctx, cancel := context.WithTimeout(g.t.Context(), time.Second)
		defer cancel()
		if _, err := g.Suspend(ctx, "game:1"); wire.CodeOf(err) != wire.Code_OVERLOADED {
			t.Fatalf("the move goes on: %v", err)
		}
		a.send(`{"type":"result","id":%d}`, a.room)
		a.want("stop", "room")
	})
}

func TestLossesOfMemoryAreCounted(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		a.finishRun(g.startRun(kindCall, "score"), `,"losses":[{"session":"game:2","reason":"handler_failed"}]`)
		g.Release("game:2", 1, true)
		a.want("free")
		_ = a.ws.CloseNow()
		synctest.Wait()
		if losses := g.Stats().MemoryLosses; losses["handler_failed"] != 1 || losses[lossAppLost] != 1 {
			t.Errorf("the losses are %v", losses)
		}
	})
}
