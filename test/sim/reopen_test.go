package sim

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// P4: a session ends while its owner is cut off, and its id is opened again and written. A query by that id must not
// read the former session, although the former owner still has its lease.
func TestReopenedIDIsNotReadAtTheFormerOwner(t *testing.T) {
	g := lightLAN
	g.leases = []time.Duration{5 * time.Second}
	for _, end := range []string{"expiry", "operator", "lost result"} {
		t.Run(end, func(t *testing.T) {
			sceneOf(t, g, func(s *stage) {
				ctx, owner, leader, ttl := s.c.within(patience), s.followers()[0], s.leader(), time.Hour
				a, err := admin.Dial(
					ctx,
					admin.Config{
						Addrs:   []string{leader.mgmt()},
						PKI:     s.pki(),
						Network: s.host(adminIP),
						Clock:   clock{start: s.start, rate: 1},
					},
				)
				rig.Must(s.t, err)
				defer a.Close()
				if end == "expiry" {
					ttl = time.Second
					time.Sleep(20 * time.Second) // a new leader expires no session at first
				}
				session := s.openAt("s", owner, ttl)
				_, err = s.other.c.Listen(ctx, "s", session.Secret()) // keeps the session in the owner's memory
				rig.Must(s.t, err)
				s.bump(session)
				newcomer := s.newClient(2)
				switch end {
				case "operator":
					s.isolate(owner)
					s.spawn(func() { _ = a.CloseSession(ctx, admin.SessionAct{ID: "s"}) })
				case "lost result":
					s.net.shape(leader.ip, owner.ip, func(l *link) { l.cut = true })
					s.spawn(func() { _ = session.Destroy(ctx) })
				default:
					rig.Must(s.t, session.Detach(ctx))
					s.isolate(owner)
				}
				s.await(patience, "second session", func() error {
					next, err := newcomer.c.Open(ctx, baton.OpenOptions{ID: "s", Node: leader.name})
					if err == nil {
						s.bump(next)
					}
					return err
				})
				if count, err := owner.running().Query(s.c.within(time.Second), "s", "count", nil); err == nil && string(count) != "1" {
					s.t.Errorf("the count is %s after the first write of the second session", count)
				}
			})
		})
	}
}
