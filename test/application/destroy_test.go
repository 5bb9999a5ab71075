package application

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

func TestUserDestroysOnlyThroughHandler(t *testing.T) {
	run(t, registerDocs, func(t *testing.T, a *app) {
		a.SetClaims("ada", `{"role":"manager"}`)
		login, err := a.Client("ada").Create(t.Context(), "doc")
		rig.Must(t, err)
		for _, s := range []*baton.Session{login, a.open("doc:ticket").Session} {
			a.Move(s.ID())
			wantCode(t, s.Destroy(t.Context()), baton.CodePermissionDenied)
			a.do(s, func(tx *handlers.Tx) error {
				if who := tx.Identity(); who.Permission != baton.PermitClose || string(who.Claims) != `{"role":"manager"}` {
					return fmt.Errorf("the caller has %v and %s", who.Permission, who.Claims)
				}
				return tx.Destroy()
			})
			a.wantToExist(false, s.ID())
		}
	})
}

// B3: a session that a handler destroys waits for its close hooks, and runs nothing else meanwhile.
func TestDestroyRunsCloseHooks(t *testing.T) {
	var isBroken atomic.Bool
	var sp speaker
	bill := baton.Method[string, none]("bill")
	register := func(mux *handlers.Mux) {
		sp.pause = time.Second
		handlers.Handle(mux, bill, func(tx *handlers.Tx, text string) (none, error) { return none{}, note(tx, "%s", text) })
		speak := handlers.Task(
			mux,
			"speak",
			sp.speak,
			func(tx *handlers.Tx, _ none, _ error) error { return bill.Send(tx, "account", "task") },
		)
		serveTalk(talkHooks{
			Open: func(tx *handlers.Tx, s *talkServer, count int) error {
				return speak.WithKey(s.ID()).Start(tx, speech{s.ID(), count})
			},
			Close: func(tx *handlers.Tx, s *talkServer, end handlers.StreamEnd) error {
				if isBroken.Load() {
					return errors.New("a bug")
				}
				return bill.Send(tx, "account", fmt.Sprint(end.Reason, " ", s.Sent()))
			},
		})(mux)
	}
	for _, fails := range []bool{false, true} {
		run(t, register, func(t *testing.T, a *app) {
			isBroken.Store(fails)
			sp.queued.Store(0)
			a.open("account")
			s := a.open("s")
			openTalk(t, s, 1000)
			openTalk(t, s, 1000)
			a.Advance(2500 * time.Millisecond)
			a.do(s, (*handlers.Tx).Destroy)
			if fails {
				for _, caller := range []baton.Caller{s, a.Backend().Session("s")} {
					_, err := bill.Call(t.Context(), caller, "")
					wantCode(t, err, baton.CodeSessionClosed)
					_, err = readJournal.Query(t.Context(), caller, none{})
					wantCode(t, err, baton.CodeSessionClosed)
				}
				_, err := a.Client("ada").Resume(t.Context(), "s", s.Secret())
				wantCode(t, err, baton.CodeSessionClosed)
				a.Advance(20 * time.Second)
				if n := sp.queued.Load(); n > 10 {
					t.Errorf("the tasks have gone on, and sent %d messages", n)
				}
				a.Move("s")
				a.CrashOwner("s")
				a.Advance(10 * time.Minute)
				isBroken.Store(false)
				rig.Must(t, a.RetryFailures("s"))
			}
			a.wantToExist(false, "s")
			a.wantJournal("account", "lost 2", "lost 2")
		})
	}
}
