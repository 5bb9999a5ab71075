package application

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

func registerSignals(mux *handlers.Mux) {
	mux.RelaySignal("cursor")
	mux.HandleSignal("ping", func(r *handlers.Room, s baton.Signal) { _ = r.SendSignalTo(s.From.ID, "pong", s.Payload) })
}

// watcher records a client's signals and the presence that it sees.
type watcher struct {
	mu       sync.Mutex
	signals  []string
	presence []string // after each change
}

func watch(s *batontest.Session) *watcher {
	w := &watcher{}
	s.OnSignal(func(s baton.Signal) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.signals = append(w.signals, fmt.Sprintf("%s %s %s", s.From.Identity, s.Name, s.Payload))
	})
	s.OnPresence(func(others []baton.Presence) {
		w.mu.Lock()
		defer w.mu.Unlock()
		text := ""
		for _, p := range others {
			text += fmt.Sprintf("%s:%s", p.Tab.Identity, p.Payload)
		}
		if text != "" || w.presence != nil {
			w.presence = slices.Compact(append(w.presence, text))
		}
	})
	return w
}

func (a *app) wantSeen(w *watcher, seen *[]string, want ...string) {
	a.t.Helper()
	a.Advance(5 * time.Second)
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(*seen, want) {
		a.t.Fatalf("got %q, want %q", *seen, want)
	}
}

func TestSignals(t *testing.T) {
	run(t, registerSignals, func(t *testing.T, a *app) {
		ada := a.open("room")
		bob := a.Join("bob", ada)
		adas, bobs := watch(ada), watch(bob)
		a.Settle()
		err := errors.Join(ada.SendSignal("cursor", []byte("1")), ada.SendSignal("ping", []byte("2")), ada.SendSignal("pong", nil))
		if err != nil {
			t.Fatal(err)
		}
		a.wantSeen(adas, &adas.signals, " pong 2")
		wantCode(t, ada.SendSignal("pong", nil), baton.CodeUnknownMethod)
		wantCode(t, ada.SendSignal("cursor", make([]byte, 5000)), baton.CodeValueTooLarge)
		_ = a.try(ada, func(tx *handlers.Tx) error { return errors.Join(tx.SendSignal("dropped", nil), errors.New("no")) })
		a.do(ada, func(tx *handlers.Tx) error { return tx.SendSignalTo("bob", "kept", []byte("3")) })
		a.wantSeen(bobs, &bobs.signals, "ada cursor 1", " kept 3")
		a.wantSeen(adas, &adas.signals, " pong 2")
	})
}

func TestSignalsDoNotWaitForHandlers(t *testing.T) {
	run(t, registerSignals, func(t *testing.T, a *app) {
		ada := a.open("room")
		bobs := watch(a.Join("bob", ada))
		busy := a.action(func(tx *handlers.Tx) error { <-tx.Context().Done(); return nil })
		go func() { _, _ = runAction.Call(t.Context(), ada, busy) }()
		a.Settle()
		_ = ada.SendSignal("cursor", []byte("1"))
		a.wantSeen(bobs, &bobs.signals, "ada cursor 1")
	})
}

func TestPresenceOutlastsMovesAndCrashes(t *testing.T) {
	run(t, registerSignals, func(t *testing.T, a *app) {
		ada := a.open("room")
		_ = ada.SetPresence([]byte("typing"))
		bobs := watch(a.Join("bob", ada))
		a.wantSeen(bobs, &bobs.presence, "ada:typing")
		a.Move("room")
		a.wantSeen(bobs, &bobs.presence, "ada:typing")
		a.CrashOwner("room")
		a.wantSeen(bobs, &bobs.presence, "ada:typing")
		ada.Leave()
		a.wantSeen(bobs, &bobs.presence, "ada:typing", "")
	})
}
