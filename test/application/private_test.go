package application

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

var (
	said = baton.Topic[string]("said")
	who  = baton.Method[none, handlers.Caller]("who")
)

func registerWho(mux *handlers.Mux) {
	handlers.HandleRead(mux, who, func(v *handlers.View, _ none) (handlers.Caller, error) {
		caller, _ := v.Member()
		return caller, nil
	})
}

// sayTo returns a handler that pushes a text n times.
func sayTo(id, text string, n int) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) (err error) {
		for range n {
			err = errors.Join(err, said.Push(tx.To(id), text))
		}
		return err
	}
}

func sayToAll(text string) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) error { return said.Push(tx, text) }
}

// wantSaid checks a client's pushes, and that it has missed none.
func wantSaid(t *testing.T, s *batontest.Session, want ...string) {
	t.Helper()
	got := batontest.Received(s, said)
	if !slices.Equal(got, want) || slices.ContainsFunc(s.Pushes(), func(p baton.Push) bool { return p.Missed > 0 }) {
		t.Errorf("the client has got %+v, want %q", s.Pushes(), want)
	}
}

func TestPrivatePushes(t *testing.T) {
	run(t, registerWho, func(t *testing.T, a *app) {
		ada := a.open("room")
		phone, guest := a.Join("ada", ada), a.Join("", ada)
		anonymous, phonesTab := batontest.Query(guest, who, none{}), batontest.Query(phone, who, none{}).Tab
		impostors := []*batontest.Session{a.Join(anonymous.ID, ada), a.Join(phonesTab, ada)}
		if anonymous.ID != anonymous.Tab || batontest.Query(impostors[0], who, none{}).ID == anonymous.ID {
			t.Fatalf("the anonymous member is %+v", anonymous)
		}
		a.do(guest, sayTo("ada", "user", 1))
		a.Move("room")
		a.do(ada, sayTo(phonesTab, "tab", 1))
		a.CrashOwner("room")
		a.do(ada, sayTo(anonymous.ID, "anonymous", 1))
		wantCode(t, a.try(ada, sayTo("", "nobody", 1)), baton.CodeBadRequest)
		a.do(ada, sayToAll("all"))
		wantSaid(t, ada, "user", "all")
		wantSaid(t, phone, "user", "tab", "all")
		wantSaid(t, guest, "anonymous", "all")
		for _, s := range impostors {
			wantSaid(t, s, "all")
		}
		if caller, err := who.Query(t.Context(), a.Backend().Session("room"), none{}); err != nil || caller != (handlers.Caller{}) {
			t.Errorf("a node is the member %+v, %v", caller, err)
		}
	})
}

// One batch has more pushes than the outbox holds, and no time passes in which a client could acknowledge them.
func TestManyPushesForOthersAreNoGap(t *testing.T) {
	run(t, registerWho, func(t *testing.T, a *app) {
		ada := a.open("room")
		bob := a.Join("bob", ada)
		slow := a.action(func(*handlers.Tx) error { time.Sleep(10 * time.Millisecond); return nil })
		many := a.action(sayTo("eve", "x", wire.OutboxMax))
		var wg sync.WaitGroup
		for _, action := range []int{slow, many, many, many} {
			wg.Go(func() { _, _ = runAction.Call(t.Context(), ada, action) })
			a.Settle()
		}
		wg.Wait()
		for range 2 * wire.OutboxMax { // more frames than fit in flight
			a.do(ada, sayTo("eve", "x", 1))
		}
		a.do(ada, sayToAll("all"))
		a.Advance(time.Second)
		wantSaid(t, bob, "all")
	})
}

// The only client of a session must acknowledge what it does not get, or its own calls find the outbox full.
func TestOutboxGoesOnWithoutARecipient(t *testing.T) {
	run(t, registerWho, func(t *testing.T, a *app) {
		ada := a.Open("ada", baton.OpenOptions{})
		for range 4 {
			a.do(ada, sayTo("eve", "x", wire.OutboxMax))
		}
		a.do(ada, sayToAll("all"))
		wantSaid(t, ada, "all")
	})
}

func TestMessageOpensItsReceiver(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		from := a.open("a")
		open := func(identity, text string) func(*handlers.Tx) error {
			return func(tx *handlers.Tx) error {
				return tell.Send(tx.Opening(handlers.NewSession{Identity: identity}), "b", text)
			}
		}
		wantCode(t, a.try(from, open("\xff", "0")), baton.CodeBadRequest)
		a.do(from, open("", "1"))
		a.do(from, open("", "2"))
		a.Advance(time.Second)
		a.wantJournal("b", "1 from a", "2 from a")
		_, err := a.Client("").Resume(t.Context(), "b", make([]byte, wire.SecretBytes))
		wantCode(t, err, baton.CodeBadSecret)
		a.Advance(2 * time.Hour)
		a.do(from, open("", "3"))
		a.Advance(time.Second)
		a.wantJournal("b", "3 from a")
		a.wantJournal("a")
	})
}
