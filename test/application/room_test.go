package application

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker"
)

func listMembers(tx *handlers.Tx) string {
	var names []string
	for _, m := range tx.Members() {
		names = append(names, m.ID)
	}
	return strings.Join(names, " ")
}

func registerPresence(mux *handlers.Mux) {
	mux.OnJoin(func(tx *handlers.Tx, m handlers.Member) error {
		return note(tx, "+%s: %s", m.Identity, listMembers(tx))
	})
	mux.OnLeave(func(tx *handlers.Tx, m handlers.Member) error {
		return note(tx, "-%s: %s", m.Identity, listMembers(tx))
	})
}

func TestJoinAndLeave(t *testing.T) {
	run(t, registerPresence, func(t *testing.T, a *app) {
		ada := a.open("room")
		bob, bobsPhone := a.Join("bob", ada), a.Join("bob", ada)
		a.Move("room")
		a.CrashOwner("room")
		a.Advance(time.Minute)
		bob.Leave()
		a.wantJournal("room", "+ada: ada", "+bob: ada bob")
		bobsPhone.Leave()
		ada.Leave()
		a.wantJournal("room", "+ada: ada", "+bob: ada bob", "-bob: ada", "-ada: ")
		a.Advance(2 * time.Hour)
		if a.Owner("room") != "" {
			t.Error("the empty room does not expire")
		}
	})
}

func TestJoinHookThatFailsRefuses(t *testing.T) {
	run(t, func(mux *handlers.Mux) {
		mux.OnJoin(func(tx *handlers.Tx, m handlers.Member) error {
			if m.Identity == "bob" {
				return errors.New("no seat")
			}
			return nil
		})
		mux.OnLeave(func(tx *handlers.Tx, m handlers.Member) error { return note(tx, "-%s", m.Identity) })
	}, func(t *testing.T, a *app) {
		ada := a.open("room")
		_, err := a.Client("bob").Resume(t.Context(), "room", ada.Secret())
		wantCode(t, err, baton.CodePermissionDenied)
		a.CrashOwner("room")
		a.do(ada, func(tx *handlers.Tx) error { return note(tx, "%s", listMembers(tx)) })
		ada.Leave()
		a.wantJournal("room", "ada", "-ada")
		a.Advance(2 * time.Hour)
		if a.Owner("room") != "" {
			t.Error("the empty room does not expire")
		}
	})
}

// The member's client goes away while the owner is busy, and the owner crashes before it notices.
func TestMemberThatIsLostWithTheOwnerLeaves(t *testing.T) {
	run(t, registerPresence, func(t *testing.T, a *app) {
		client := a.Client("ada")
		s, err := client.Open(t.Context(), baton.OpenOptions{ID: "room", Shared: true})
		if err != nil {
			t.Fatal(err)
		}
		busy := a.action(func(tx *handlers.Tx) error { time.Sleep(5 * time.Second); return nil })
		go func() { _, _ = runAction.Call(t.Context(), s, busy) }()
		a.Settle()
		_ = client.Close()
		a.CrashOwner("room")
		a.Advance(worker.ReturnGrace - time.Second)
		a.wantJournal("room", "+ada: ada") // the member may still return
		a.Advance(3 * time.Second)
		a.wantJournal("room", "+ada: ada", "-ada: ")
	})
}

func TestMembersWithoutHooks(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		ada := a.open("room")
		a.Join("bob", ada)
		a.Join("eve", ada).Leave()
		a.do(ada, func(tx *handlers.Tx) error { return note(tx, "%s", listMembers(tx)) })
		a.wantJournal("room", "ada bob")
	})
}

func TestCloseDeliversTheLastReplyAndPush(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		ada := a.open("room")
		bob := a.Join("bob", ada)
		a.do(ada, func(tx *handlers.Tx) error { return errors.Join(tx.Push([]byte("bye")), tx.Destroy()) })
		wantCode(t, bob.Err(), baton.CodeSessionClosed)
		if len(bob.Pushes()) != 1 || a.Owner("room") != "" {
			t.Errorf("pushes %v, owner %q", bob.Pushes(), a.Owner("room"))
		}
	})
}

func TestExpiryHook(t *testing.T) {
	run(t, func(mux *handlers.Mux) {
		registerMail(mux)
		mux.OnExpiry(func(tx *handlers.Tx) error {
			lines, err := journal.Get(tx)
			if len(lines) == 1 {
				return errors.Join(note(tx, "once more"), tx.SetAlarm("later", time.Now().Add(time.Minute), nil))
			}
			return errors.Join(err, tell.Send(tx, "archive", strings.Join(lines, ", ")))
		})
	}, func(t *testing.T, a *app) {
		a.open("archive")
		s := a.Open("ada", baton.OpenOptions{ID: "s", TTL: time.Minute})
		a.do(s, func(tx *handlers.Tx) error { return note(tx, "state") })
		s.Leave()
		a.Advance(150 * time.Second)
		a.wantToExist(true, "s") // a query would restart the TTL
		a.Advance(time.Minute)
		a.wantJournal("archive", "state, once more from s")
		if a.Owner("s") != "" {
			t.Error("the session has not expired")
		}
	})
}

// Members' calls wait behind a slow call, and then run in one batch. The log refuses some of them, whose
// changes the others must not keep.
func TestRefusedCallLeavesNoTraceInASharedCommit(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		first := a.open("room")
		slow := a.action(func(*handlers.Tx) error { time.Sleep(time.Second); return nil })
		good := a.action(func(tx *handlers.Tx) error { return note(tx, "good") })
		bad := a.action(func(tx *handlers.Tx) error {
			err := note(tx, "bad")
			for i := range wire.AlarmsMax + 1 {
				err = errors.Join(err, tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil))
			}
			return err
		})
		members := []*batontest.Session{first}
		for i := range 24 {
			members = append(members, a.Join(fmt.Sprint("user", i), first))
		}
		var wg sync.WaitGroup
		for i, s := range members {
			action, code := good, baton.CodeOK
			switch {
			case i == 0:
				action = slow
			case i%2 == 0:
				action, code = bad, baton.CodeTooMany
			}
			wg.Go(func() {
				_, err := runAction.Call(t.Context(), s, action)
				wantCode(t, err, code)
			})
			a.Settle()
		}
		wg.Wait()
		a.wantJournal("room", strings.Fields(strings.Repeat("good ", 12))...)
	})
}

// A full session still records its members, and can be closed.
func TestFullRoom(t *testing.T) {
	run(t, func(mux *handlers.Mux) {
		registerMail(mux)
		mux.OnJoin(func(*handlers.Tx, handlers.Member) error { return nil })
	}, func(t *testing.T, a *app) {
		ada := a.open("room")
		a.do(ada, func(tx *handlers.Tx) (err error) {
			for i := range wire.AlarmsMax - 1 {
				err = errors.Join(err, tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil))
			}
			return err
		})
		a.do(ada, func(tx *handlers.Tx) error {
			for size, i := wire.ValueBytesMax, 0; size > 0; i++ {
				if tx.Put(fmt.Sprint(i), make([]byte, size)) != nil {
					size /= 2
				}
			}
			return nil
		})
		a.do(a.Join(strings.Repeat("b", 200), ada), func(tx *handlers.Tx) error {
			if len(tx.Members()) != 2 {
				t.Errorf("members: %v", tx.Members())
			}
			return tx.Destroy()
		})
		wantCode(t, ada.Err(), baton.CodeSessionClosed)
	})
}

// The hook's message does not fit the receiver's inbox at first.
func TestLeaveHookWaitsForRoom(t *testing.T) {
	run(t, func(mux *handlers.Mux) {
		registerMail(mux)
		mux.OnLeave(func(tx *handlers.Tx, m handlers.Member) error {
			return errors.Join(note(tx, "-%s", m.ID), send("b", "left")(tx))
		})
	}, func(t *testing.T, a *app) {
		room := a.open("room")
		a.open("b")
		a.do(room, send("b", "wait"))
		a.do(room, send("b", strings.Fields(strings.Repeat("x ", wire.SendsMax-1))...))
		room.Leave()
		a.wantJournal("room")
		a.Advance(3 * time.Second)
		a.wantJournal("room", "-ada")
	})
}
