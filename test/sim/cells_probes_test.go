package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// cellProbes is the load that aims at the invariants of cells/DESIGN.md.
type cellProbes struct {
	s *stage
	c *client // presents the open tokens
	// watched sessions have live state, and are called by all nodes. Every second one has a client. idle sessions
	// have none.
	watched, idle []string
	tokens        map[string]string // by session, each used once
	exported      chan string
	bumps         sync.Map // the pairs of a session and a reply of bumpImported

	mu                            sync.Mutex
	lostLive                      []string
	calls, opens, carried, checks atomic.Int64
}

func newCellProbes() *cellProbes {
	return &cellProbes{tokens: map[string]string{}}
}

func (p *cellProbes) String() string {
	return fmt.Sprintf("%d node calls, %d opens, %d checks of exported sessions, live state carried %d times and lost %d times",
		p.calls.Load(), p.opens.Load(), p.checks.Load(), p.carried.Load(), len(p.lostLive))
}

const watchedPrefix = "watched-"

// install adds the probes' handlers to the application of one node. A session's live state is its own id.
func (p *cellProbes) install(w *world, mux *handlers.Mux) {
	handlers.HandleLiveState(mux, handlers.LiveHooks[[]byte]{
		Freeze: func(session string, _ handlers.Fence) ([]byte, error) { return []byte(session), nil },
		Resume: func(session string, _ uint64, live []byte, ok bool) {
			switch {
			case !strings.HasPrefix(session, watchedPrefix):
			case !ok:
				p.mu.Lock()
				defer p.mu.Unlock()
				p.lostLive = append(p.lostLive, session)
			case string(live) != session:
				w.violation("%s has resumed with the live state of %q", session, live)
			default:
				p.carried.Add(1)
			}
		},
	})
	// count-up records a caller's rising numbers. A handler may run without being committed, so it keeps a fault in the state.
	mux.Handle("count-up", func(tx *handlers.Tx, call []byte) ([]byte, error) {
		caller, number, _ := strings.Cut(string(call), " ")
		if last, _ := tx.Get(caller); number <= string(last) {
			return nil, tx.Put("twice", call)
		}
		return nil, tx.Put(caller, []byte(number))
	})
	mux.HandleRead("twice", func(v *handlers.View, _ []byte) ([]byte, error) {
		call, _ := v.Get("twice")
		return call, nil
	})
}

// start opens the probes' sessions in the first cell, and begins to call them.
func (p *cellProbes) start(s *stage) {
	t := s.t
	p.exported = make(chan string, 64)
	p.s, p.c = s, s.newClientWith(
		len(s.clients),
		func(_ context.Context, session string) ([]byte, error) { return []byte(p.tokens[session]), nil },
	)
	for i := range 12 {
		session, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{ID: fmt.Sprint(watchedPrefix, i), TTL: time.Hour})
		rig.Must(t, err)
		p.watched = append(p.watched, session.ID())
		if i%2 == 1 {
			rig.Must(t, session.Detach(s.c.within(patience)))
		}
	}
	for i := range 60 {
		id, _, err := s.machines[0].running().
			OpenSession(s.c.within(patience), server.SessionOptions{ID: fmt.Sprint("idle-", i), TTL: time.Hour})
		rig.Must(t, err)
		p.idle = append(p.idle, id)
	}
	for i := range 12 {
		token, err := s.admin.CreateOpenToken(
			s.c.within(patience),
			admin.OpenTokenRequest{Session: fmt.Sprint("once-", i), LifeUS: time.Hour.Microseconds()},
		)
		rig.Must(t, err)
		p.tokens[token.Session] = token.Token
		session, err := p.c.c.Open(p.c.within(patience), baton.OpenOptions{ID: token.Session})
		rig.Must(t, err)
		rig.Must(t, session.Destroy(p.c.within(patience)))
	}
	for _, m := range s.machines {
		p.c.run(func(rng *rand.Rand) { p.callFrom(m, rng) })
	}
	p.c.run(p.openAndClose)
	machines := s.machines
	p.c.run(func(*rand.Rand) {
		for {
			select {
			case id := <-p.exported:
				for _, m := range machines {
					p.c.jobs.Go(func() { p.checkExists(m, id) })
				}
			case <-p.c.ctx.Done():
				return
			}
		}
	})
}

// callFrom calls watched sessions from a machine's node (C8). It leaves out some, which thus become idle.
func (p *cellProbes) callFrom(m *machine, rng *rand.Rand) {
	var node *server.Node
	for starts, number := 0, 0; p.c.rest(rng, 300*time.Millisecond); number++ {
		now := m.running()
		if now == nil {
			continue
		}
		if now != node {
			node, starts = now, starts+1
		}
		id := p.watched[rng.IntN(len(p.watched)/2)]
		_, err := node.Call(p.c.within(callTime), id, "count-up", fmt.Appendf(nil, "%s/%d %08d", m.name, starts, number))
		p.calls.Add(1)
		p.checkNotGone(id, err)
	}
}

func (p *cellProbes) checkNotGone(id string, err error) {
	if code := baton.CodeOf(err); code == baton.CodeUnknownSession || code == baton.CodeSessionClosed || code == baton.CodeSessionExpired {
		p.s.violation("%s is said not to exist: %v", id, err)
	}
}

// notice reports a session that has just been exported.
func (p *cellProbes) notice(session string) {
	if strings.HasPrefix(session, watchedPrefix) || strings.HasPrefix(session, "account-") {
		select {
		case p.exported <- session:
		default:
		}
	}
}

// checkExists checks at one node that a session is found (C1), and that its id cannot be opened (C3).
func (p *cellProbes) checkExists(m *machine, id string) {
	node := m.running()
	if node == nil {
		return
	}
	p.checks.Add(1)
	p.c.jobs.Go(func() {
		_, err := node.Query(p.c.within(callTime), id, "alarms", nil)
		p.checkNotGone(id, err)
	})
	if _, _, err := node.OpenSession(p.c.within(callTime), server.SessionOptions{ID: id}); err == nil {
		p.s.violation("%s was opened a second time, at %s", id, m.name)
	}
}

// bumpImported changes an idle session while the response to its import travels to the source, which may repeat it (C4).
func (p *cellProbes) bumpImported(m *machine, id string) {
	if !slices.Contains(p.idle, id) {
		return
	}
	node := m.running()
	p.c.jobs.Go(func() {
		count, err := node.Call(p.c.within(500*time.Millisecond), id, "bump", nil)
		if _, isRepeat := p.bumps.Swap([2]string{id, string(count)}, nil); isRepeat && err == nil {
			p.s.violation("%s has counted to %s twice", id, count)
		}
	})
}

// openWitnesses opens sessions whose epochs are above the counters of the new cells. check finds those that have fallen (C5).
func (p *cellProbes) openWitnesses() (check func()) {
	epochs := map[*baton.Session]uint64{}
	for i := range 48 {
		session := p.s.openAt(fmt.Sprint("witness-", i), p.s.machines[0], time.Hour)
		epochs[session] = session.Epoch()
	}
	return func() {
		for session, first := range epochs {
			if now, err := p.s.admin.Session(p.c.within(patience), session.ID()); err != nil || now.Epoch < first {
				p.s.violation("%s has epoch %d after %d: %v", session.ID(), now.Epoch, first, err)
			}
			rig.Must(p.s.t, session.Destroy(p.c.within(patience)))
		}
	}
}

// openAndClose opens a few ids again and again. Their epochs must rise (C5), and each session must begin empty.
func (p *cellProbes) openAndClose(rng *rand.Rand) {
	epochs := make([]uint64, 16)
	for p.c.rest(rng, 500*time.Millisecond) {
		i := rng.IntN(len(epochs))
		session, err := p.c.c.Open(p.c.within(callTime), baton.OpenOptions{ID: fmt.Sprint("again-", i), TTL: 5 * time.Second})
		if err != nil {
			continue
		}
		p.opens.Add(1)
		if session.Epoch() <= epochs[i] {
			p.s.violation("%s was opened in epoch %d, after epoch %d", session.ID(), session.Epoch(), epochs[i])
		}
		if r, err := session.Call(p.c.within(callTime), "bump", nil); err == nil && string(r.Payload) != "1" {
			p.s.violation("%s: the first bump came to %s", session.ID(), r.Payload)
		}
		epochs[i] = session.Epoch()
		_ = session.Destroy(p.c.within(callTime))
	}
}

// replayTokens presents each open token again (C7).
func (p *cellProbes) replayTokens() {
	for id := range p.tokens {
		if _, err := p.c.c.Open(p.c.within(callTime), baton.OpenOptions{ID: id}); err == nil {
			p.s.violation("the open token of %s has worked twice", id)
		}
	}
}

// finish ends the load, and checks its sessions.
func (p *cellProbes) finish(faulty bool) {
	s := p.s
	s.startAll(s.machinesOf(""))
	p.replayTokens()
	p.c.close()
	node := s.machines[0].running()
	for _, id := range slices.Concat(p.watched, p.idle) {
		if twice, err := node.Query(s.c.within(patience), id, "twice", nil); err != nil || len(twice) > 0 {
			s.violation("%s: the call %q was applied twice, or the session is lost: %v", id, twice, err)
		}
	}
	if !faulty && (len(p.lostLive) > 0 || p.carried.Load() == 0) {
		s.violation("without any fault, live state was carried %d times, and lost in %v", p.carried.Load(), p.lostLive)
	}
}
