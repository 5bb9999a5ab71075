package batontest_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

type grant struct {
	User       string
	Permission baton.Permission
}

var (
	setGrant = baton.Method[grant, none]("grant")
	chat     = baton.Method[none, none]("chat")
	chatted  = baton.Topic[none]("chatted")
)

// club is an application whose Authorize reads one key with the permissions of all guests.
type club struct {
	runs     atomic.Int32
	isBroken atomic.Bool
}

func (a *club) newMux() *handlers.Mux {
	mux, guests := handlers.NewMux(), handlers.Key[map[string]baton.Permission]("guests")
	mux.HandleType("club:", handlers.SessionType{
		TTL:           time.Hour,
		Methods:       []string{setGrant.Name()},
		AuthorizeOpen: func(context.Context, handlers.AccessRequest) (bool, error) { return true, nil },
		OnCreate:      func(tx *handlers.Tx) error { return guests.Set(tx, map[string]baton.Permission{}) },
		Authorize: func(v *handlers.View, r handlers.AccessRequest) (baton.Permission, error) {
			a.runs.Add(1)
			switch {
			case a.isBroken.Load():
				return 0, errors.New("the database is down")
			case r.User == r.Opener:
				return baton.PermitClose, nil
			}
			all, err := guests.Get(v)
			return all[r.User], err
		},
	})
	handlers.Handle(mux, setGrant, func(tx *handlers.Tx, g grant) (none, error) {
		_, err := guests.Update(tx, func(all map[string]baton.Permission) map[string]baton.Permission {
			all[g.User] = g.Permission
			return all
		})
		return none{}, err
	})
	handlers.Handle(mux, chat, func(tx *handlers.Tx, _ none) (none, error) {
		_, err := tx.Incr("lines", 1)
		return none{}, errors.Join(err, chatted.Push(tx, none{}))
	})
	return mux
}

func runClub(t *testing.T, test func(t *testing.T, c *batontest.Cluster, a *club, ada *batontest.Session)) {
	var a club
	batontest.Run(t, a.newMux, func(t *testing.T, c *batontest.Cluster) {
		a.isBroken.Store(false)
		ada, err := c.JoinAs("ada", "club:1", baton.JoinOptions{Open: true})
		rig.Must(t, err)
		test(t, c, &a, ada)
	})
}

func invite(t *testing.T, c *batontest.Cluster, host *batontest.Session, user string, p baton.Permission) *batontest.Session {
	batontest.Call(host, setGrant, grant{user, p})
	s, err := c.JoinAs(user, host.ID(), baton.JoinOptions{Listen: p == baton.PermitListen})
	rig.Must(t, err)
	return s
}

// U7: without this check, a guest who was just removed would invite himself back.
func TestNextCallGetsThePresentPermission(t *testing.T) {
	runClub(t, func(t *testing.T, c *batontest.Cluster, _ *club, ada *batontest.Session) {
		for _, lowered := range []baton.Permission{0, baton.PermitListen} {
			bob := invite(t, c, ada, "bob", baton.PermitCall)
			batontest.Call(ada, setGrant, grant{"cy", 0}) // so the next review is five seconds away
			c.Settle()
			batontest.Call(ada, setGrant, grant{"bob", lowered})
			if _, err := setGrant.Call(t.Context(), bob, grant{"bob", baton.PermitCall}); !errors.Is(err, baton.ErrPermissionDenied) {
				t.Errorf("with the permission %v, Bob's call returns %v", lowered, err)
			}
		}
	})
}

func TestListenersAreReviewedOnceInFiveSeconds(t *testing.T) {
	const listeners, commits, pause = 20, 200, 100 * time.Millisecond
	runClub(t, func(t *testing.T, c *batontest.Cluster, a *club, ada *batontest.Session) {
		var last *batontest.Session
		for i := range listeners {
			last = invite(t, c, ada, fmt.Sprint("user", i), baton.PermitListen)
		}
		countRuns := func(commit func(i int)) int {
			c.Advance(6 * time.Second)
			a.runs.Store(0)
			for i := range commits {
				commit(i)
				c.Advance(pause)
			}
			return int(a.runs.Load())
		}
		want(t, "runs after commits of other keys", countRuns(func(int) { batontest.Call(ada, chat, none{}) }), 0)
		runs := countRuns(func(i int) { batontest.Call(ada, setGrant, grant{fmt.Sprint("other", i), 0}) })
		if rounds := int(commits * pause / (5 * time.Second)); runs < listeners*rounds || runs > listeners*(rounds+1) {
			t.Errorf("Authorize has run %d times for %d listeners in %d rounds", runs, listeners, rounds)
		}

		batontest.Call(ada, setGrant, grant{fmt.Sprint("user", listeners-1), 0})
		c.Advance(5 * time.Second)
		batontest.Call(ada, chat, none{})
		want(t, "pushes of the removed listener", len(batontest.Received(last, chatted)), commits)
	})
}

// P12: a hook that fails puts nobody out.
func TestCallWaitsWhileAuthorizeFails(t *testing.T) {
	runClub(t, func(t *testing.T, c *batontest.Cluster, a *club, ada *batontest.Session) {
		bob := invite(t, c, ada, "bob", baton.PermitCall)
		batontest.Call(ada, chat, none{})
		a.isBroken.Store(true)
		batontest.Call(ada, setGrant, grant{"cy", baton.PermitCall})
		done := make(chan error, 1)
		go func() {
			_, err := chat.Call(t.Context(), bob, none{})
			done <- err
		}()
		c.Advance(6 * time.Second)
		want(t, "calls that have ended", len(done), 0)
		a.isBroken.Store(false)
		rig.Must(t, <-done)
	})
}

func TestRefusedUsersKeepASessionAlive(t *testing.T) {
	for user, wantHours := range map[string]int{"ada": 30, "eve": 25} {
		runClub(t, func(t *testing.T, c *batontest.Cluster, a *club, ada *batontest.Session) {
			ada.Leave()
			a.isBroken.Store(true)
			halves, client := 0, c.Client(user)
			for ; halves < 60; halves++ {
				c.Advance(30 * time.Minute)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				_, err := client.Join(ctx, ada.ID(), baton.JoinOptions{})
				cancel()
				if errors.Is(err, baton.ErrSessionExpired) || errors.Is(err, baton.ErrUnknownSession) {
					break
				}
			}
			want(t, "hours for which "+user+" keeps the session", (halves+1)/2, wantHours)
		})
	}
}

func TestMethodOfATypeRunsInNoOtherSession(t *testing.T) {
	runClub(t, func(t *testing.T, c *batontest.Cluster, _ *club, _ *batontest.Session) {
		plain := c.Open("eve", baton.OpenOptions{})
		batontest.Call(plain, chat, none{})
		_, err := setGrant.Call(t.Context(), plain, grant{})
		want(t, "the error", baton.CodeOf(err), baton.CodeUnknownMethod)
	})
}
