package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// TestOnEnd: the application is notified, once and with the reason, of each session
// that its node does not own any more. A client that leaves ends nothing.
func TestOnEnd(t *testing.T) {
	type end struct {
		session string
		why     handler.EndReason
	}
	begin := func(t *testing.T) (*world, *client, func(string, handler.EndReason)) {
		w := newWorld(t, "a", "b")
		ends := make(chan end, 8)
		w.mux.OnEnd(func(session string, why handler.EndReason) { ends <- end{session, why} })
		c := w.open("a", "s", false)
		return w, c, func(session string, why handler.EndReason) {
			t.Helper()
			if got := <-ends; got != (end{session, why}) {
				t.Fatalf("OnEnd%v, want %v", got, end{session, why})
			}
			if len(ends) > 0 {
				t.Fatalf("OnEnd%v, too", <-ends)
			}
		}
	}
	t.Run("closed", func(t *testing.T) {
		_, c, ended := begin(t)
		c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}})
		c.bye(wire.Code_SESSION_CLOSED)
		ended("s", handler.EndClosed)
	})
	t.Run("expired", func(t *testing.T) {
		w, c, ended := begin(t)
		c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}})
		c.bye(wire.Code_OK)
		w.idle("a", "s")
		w.expire("s")
		ended("s", handler.EndExpired)
	})
	t.Run("moved", func(t *testing.T) {
		w, c, ended := begin(t)
		mv := w.begin("s", "a", "b")
		warm := mv.invite(c)
		mv.moved(mv.sendSession(c))
		warm.pivoted(mv.m.GetSourceEpoch())
		ended("s", handler.EndMoved)
	})
	t.Run("lost", func(t *testing.T) {
		w, c, ended := begin(t)
		w.fence("a")
		ended("s", handler.EndLost)
		c.attach("b", false)
		c.attached()
		w.workers["b"].Close()
		ended("s", handler.EndStopped)
	})
}

// TestOnEndAtANodeThatLags: the session was taken from the node, and has moved on as planned
// before the node learns of either.
func TestOnEndAtANodeThatLags(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	ends := make(chan handler.EndReason, 3)
	w.mux.OnFreeze(func(string, handler.Fence) ([]byte, error) { return nil, nil })
	w.mux.OnEnd(func(_ string, why handler.EndReason) { ends <- why })
	c := w.open("a", "s", false)
	w.replicas["a"].DropEvents()
	w.fence("a")
	c.attach("b", false)
	c.attached()
	mv := w.begin("s", "b", "c")
	warm := mv.invite(c)
	mv.moved(mv.sendSession(c))
	warm.pivoted(mv.m.GetSourceEpoch())
	w.workers["a"].Observe([]state.Event{{Kind: state.EventSession, Session: "s"}})
	// The order is open, because an event that was already on its way may have told the fenced node earlier.
	if got := map[handler.EndReason]bool{<-ends: true, <-ends: true}; !got[handler.EndMoved] || !got[handler.EndLost] {
		t.Fatalf("the source of the move and the fenced node got %v", got)
	}
}

// TestOnEndComesBeforeTheNextEpoch that the same node serves, so that the hook cannot
// drop what belongs to that one.
func TestOnEndComesBeforeTheNextEpoch(t *testing.T) {
	w := newWorld(t, "a")
	entered, leave := make(chan struct{}), make(chan struct{})
	w.mux.OnEnd(func(string, handler.EndReason) {
		entered <- struct{}{}
		<-leave
	})
	c := w.open("a", "s", false)
	former := w.workers["a"].Incarnation()
	w.fence("a")
	<-entered
	w.workers["a"].SetIncarnation(w.register("a", former).GetEpoch())
	c.attach("a", false)
	w.log.Flush()
	c.silent()
	leave <- struct{}{}
	c.attached()
	go func() {
		<-entered // as the node stops
		close(leave)
	}()
}
