package sim

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// site is a web server whose socket to one machine is open.
type site struct {
	*backend.Logins
	s      *stage
	client *backend.Client
}

func (s *stage) openSite(b backEnd, m *machine) site {
	client := b.dial(m)
	logins, err := client.Logins("shop")
	rig.Must(s.t, err)
	web := site{logins, s, client}
	web.valueOf("none") // begins the dial
	time.Sleep(time.Second)
	return web
}

func (w site) save(s backend.Save) (id string) {
	id, outcome, err := w.Save(w.s.c.within(patience), s)
	if err != nil || outcome != backend.Done {
		w.s.violation("a save has returned %q, %v", outcome, err)
	}
	return id
}

// valueOf returns the value of a login. It is empty if there is no login, or no response.
func (w site) valueOf(cookie string) string {
	if l, _ := w.Load(w.s.c.within(2*time.Second), cookie); l != nil {
		return string(l.Value)
	}
	return ""
}

// U3: the lease of a leader that is cut off ends before the next leader acknowledges a logout.
func TestDeposedLeaderReadsNoLogin(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		b, leader := s.newBackEnd(s.admin), s.leader()
		former, other := s.openSite(b, leader), s.openSite(b, s.followers()[0])
		defer former.client.Close()
		defer other.client.Close()
		former.save(backend.Save{NewCookie: "cookie", User: "ada", Value: []byte("1")})
		former.valueOf("cookie")
		former.valueOf("cookie")
		for _, m := range s.machines {
			s.net.shape(leader.ip, m.ip, func(l *link) { l.cut = true })
			s.net.shape(m.ip, leader.ip, func(l *link) { l.cut = true })
		}
		_, err := other.End(s.c.within(patience), "cookie", "ada")
		rig.Must(t, err)
		if former.valueOf("cookie") != "" {
			s.violation("the former leader has found a login after its logout")
		}
		s.net.heal()
	})
}

// Between distant nodes the leader's lease ends before it is confirmed. A read then costs one hop and one confirmation.
func TestDistantReadTakesTwoRoundTrips(t *testing.T) {
	const roundTrip = 60 * time.Millisecond
	sceneOf(t, lightLAN, func(s *stage) {
		web := s.openSite(s.newBackEnd(s.admin), s.followers()[0])
		defer web.client.Close()
		web.save(backend.Save{NewCookie: "cookie", User: "ada", Value: []byte("1")})
		web.valueOf("cookie")
		for _, from := range s.machines {
			for _, to := range s.machines {
				s.net.shape(from.ip, to.ip, withDelay(roundTrip/2))
			}
		}
		time.Sleep(time.Second)
		began := time.Now() // the time is simulated
		if value, trips := web.valueOf("cookie"), time.Since(began)/roundTrip; value != "1" || trips != 2 {
			s.violation("the read has returned %q after %d round trips", value, trips)
		}
		s.net.heal()
	})
}

// U3: a follower applies a write and the session's wake before the leader does, and answers as its owner.
func TestLaggingLeaderReadsNoPendingSession(t *testing.T) {
	const lag = 400 * time.Millisecond
	var lagging atomic.Pointer[machine]
	prepare := func(w *world) {
		w.configure = func(m *machine, cfg *server.Config) {
			cfg.BeforeApply = func() {
				if lagging.Load() == m {
					time.Sleep(lag)
				}
			}
		}
	}
	preparedScene(t, 1, lightLAN, prepare, func(s *stage) {
		b, leader, follower := s.newBackEnd(s.admin), s.leader(), s.followers()[0]
		web := s.openSite(b, leader)
		defer web.client.Close()
		b.expect(200, leader, "PUT s/keys/k?open 1")
		s.spawn(func() { web.keepLease(3 * lag) })
		time.Sleep(lag / 2)

		// While the leader applies the first command, the write and the wake gather for one entry.
		lagging.Store(leader)
		s.spawn(func() { b.expect(200, leader, "PUT other/keys/k?open 1") })
		time.Sleep(lag / 8)
		s.spawn(func() { b.expect(200, leader, "PUT s/keys/k 2") })
		time.Sleep(lag / 8)
		s.spawn(func() { b.expect(200, follower, "GET s/queries/echo") })
		time.Sleep(lag)
		lagging.Store(nil)

		if first := b.expect(200, follower, "GET s/keys/k"); first.Body != "2" || first.IsAsleep {
			s.violation("the follower has not answered as the owner: %v", first)
		}
		second, _, err := web.client.Session("s").Get(s.c.within(callTime), "k")
		rig.Must(t, err)
		if string(second) != "2" {
			s.violation("the leader has read 1 after the owner has read 2")
		}
		time.Sleep(lag)
	})
}

// keepLease reads so often that the leader keeps renewing its lease.
func (w site) keepLease(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		w.valueOf("none")
	}
}

// U4: each of these reads follows one whose answer the leader has remembered.
func TestRememberedAnswers(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		b := s.newBackEnd(s.admin)
		for _, m := range s.machines {
			web, first := s.openSite(b, m), "cookie-at-"+m.name
			defer web.client.Close()
			expect := func(cookie, want, complaint string) {
				for range 3 {
					if web.valueOf(cookie) != want {
						s.violation("at %s, %s", m.name, complaint)
					}
				}
			}
			id := web.save(backend.Save{NewCookie: first, User: "ada", Value: []byte("1")})
			expect(first, "1", "a new login is missing")
			second := backend.RotatedCookie(id)
			web.save(backend.Save{Cookie: first, NewCookie: second, LoadedUser: "ada", User: "ada", Value: []byte("2")})
			expect(second, "2", "an answer has outlived a rotation")
			expect(first, "", "a dead cookie has got an answer")
			expect(second, "2", "a dead cookie has spoiled an answer")
			_, err := web.EndAll(s.c.within(patience), "ada", "")
			rig.Must(t, err)
			expect(second, "", "an answer has outlived its login")
		}
	})
}

// U4, G7: a save ends a login that it does not name. A cart that is only read stays in a flood of ten strangers a second.
func TestEvictedLoginGetsNoAnswer(t *testing.T) {
	const quota, strangersPerSecond = 800, 10
	sceneOf(t, lightLAN, func(s *stage) {
		web := s.openSite(
			s.newBackEndWith(s.admin, admin.APITokenRequest{Name: "site", Limits: admin.TokenLimits{Sessions: quota}}),
			s.leader(),
		)
		defer web.client.Close()
		web.save(backend.Save{NewCookie: "cart", Value: []byte("tea")})
		web.save(backend.Save{NewCookie: "idle", Value: []byte("1")})
		web.valueOf("idle")
		web.valueOf("idle")
		for i := range quota + quota/8 {
			web.save(backend.Save{NewCookie: fmt.Sprint("stranger-", i), Value: []byte("1")})
			if i%(5*strangersPerSecond) == 0 && web.valueOf("cart") != "tea" {
				s.violation("an active cart was evicted by stranger %d", i)
			}
			time.Sleep(time.Second / strangersPerSecond)
		}
		if web.valueOf("cart") != "tea" || web.valueOf("idle") != "" {
			s.violation("the cart is gone, or the idle login is not")
		}

		// The leader remembers a login, which users then displace before a load would note its use again.
		web.save(backend.Save{NewCookie: "last", Value: []byte("1")})
		web.valueOf("last")
		web.valueOf("last")
		for i := range quota {
			web.save(backend.Save{NewCookie: fmt.Sprint("user-", i), User: "ada", Value: []byte("1")})
			web.valueOf("last") // an unrelated command, such as a record of the clocks, may have made the leader forget it
		}
		for range 3 {
			if web.valueOf("last") != "" {
				s.violation("an answer has outlived an eviction")
			}
		}
	})
}

// P3: saves share their proposals while leaders crash, and each keeps its own outcome.
func TestSavesTogetherOutliveCrashes(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		l := s.loadSleepers(s.admin, s.machines, 0)
		for range 3 {
			before := l.SavesTogether.Load()
			time.Sleep(8 * time.Second)
			if l.SavesTogether.Load() == before {
				s.violation("no save has succeeded")
			}
			leader := s.leader()
			leader.stop(true)
			time.Sleep(2 * time.Second)
			leader.boot()
		}
	})
}
