package paths

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// handleSignals relays cursor, and answers ping with a pong for its sender. app.mjs has the same signals.
func handleSignals(mux *handlers.Mux) {
	mux.RelaySignal("cursor")
	mux.HandleSignal("ping", func(r *handlers.Room, s baton.Signal) { _ = r.SendSignalTo(s.From.ID, "pong", s.Payload) })
}

// A signaller is a session whose client has signals and presence.
type signaller interface {
	// send sends a signal, or sets the presence if name is empty.
	send(ctx context.Context, name string, n int) error
	// seen returns the signals since its first call, and the present presence, as " name=n@identity " each. A presence has no name.
	seen(ctx context.Context) (string, error)
}

func signals(p *path) {
	id, names := p.room(), map[string]string{"ada": p.name("ada"), "bob": p.name("bob"), "eve": p.name("eve")}
	adas, eves := p.join(names["ada"], id), p.join(names["eve"], id)
	ada, ok := adas.(signaller)
	if !ok {
		p.limit = "Plain HTTP has neither signals nor presence. Use the page's client or the Go client."
		return
	}
	bob, eve := p.join(names["bob"], id).(signaller), eves.(signaller)
	viewer := p.dial(p.name("max")).session(id, baton.NarrowSecret(secretOf(id), baton.PermitListen)).(signaller)
	sees := func(s signaller, text string) bool {
		seen, err := s.seen(p.ctx)
		rig.Must(p, err)
		return strings.Contains(seen, text)
	}
	// A signal may be dropped, so it is sent until it has arrived.
	exchange := func(from signaller, name string, n int, to signaller, text string) {
		p.Helper()
		rig.Must(p, until(p.ctx, text+" arrives", func() bool {
			rig.Must(p, from.send(p.ctx, name, n))
			return sees(to, text)
		}))
	}
	rig.Must(p, ada.send(p.ctx, "", 1))
	rig.Must(p, eve.send(p.ctx, "", 2))
	for n, to := range []signaller{bob, viewer, eve} {
		exchange(ada, "cursor", n, to, fmt.Sprintf("cursor=%d@%s ", n, names["ada"]))
	}
	if p.handler == "Python" {
		p.limit = "Python relays signals, but has no handlers for them. The rest of the scenario passed."
	} else {
		exchange(ada, "ping", 3, ada, "pong=3@ ")
	}
	refusal := func(s signaller, name string) (err error) {
		rig.Must(p, until(p.ctx, name+" is refused", func() bool { err = s.send(p.ctx, name, 4); return err != nil }))
		return err
	}
	p.checkRefused("a member's pong", refusal(bob, "pong"), "unknown_method")
	p.checkRefused("a viewer's signal", refusal(viewer, "cursor"), "permission_denied")

	p.move(id, p.cluster.peer)
	newcomer := p.join(p.name("kim"), id).(signaller)
	rig.Must(
		p,
		until(
			p.ctx,
			"presence is restored",
			func() bool { return sees(newcomer, " =1@"+names["ada"]) && sees(newcomer, " =2@"+names["eve"]) },
		),
	)
	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.Disconnected, error) {
		return a.Disconnect(p.ctx, admin.DisconnectRequest{Identity: names["eve"]})
	})
	rig.Must(p, err)
	rig.Must(p, until(p.ctx, "a revoked user's presence ends", func() bool { return !sees(newcomer, " =2@") }))
	exchange(ada, "cursor", 5, bob, "cursor=5@")
	rig.Must(p, adas.leave(p.ctx))
	rig.Must(p, until(p.ctx, "presence ends with its tab", func() bool { return !sees(bob, " =1@") }))
	if sees(eve, "cursor=5") || sees(bob, "pong") || sees(bob, "ping") || sees(ada, "=4@") {
		p.Fatal("a client has got a signal that was not for it, or was refused")
	}
}

func (s pageSession) send(ctx context.Context, name string, n int) error {
	if name != "" {
		name = methodOf(s.name, name)
	}
	_, err := s.run(ctx, "signal", pageRequest{"session": s.id, "name": name, "input": n}, nil)
	return err
}

func (s pageSession) seen(ctx context.Context) (string, error) {
	out, err := s.run(
		ctx,
		"seen",
		pageRequest{"session": s.id, "input": []string{methodOf(s.name, "cursor"), methodOf(s.name, "ping"), methodOf(s.name, "pong")}},
		nil,
	)
	return out.Padding, err
}

// goSignals is what a Go client has seen.
type goSignals struct {
	mu                sync.Mutex
	session           *baton.Session
	signals, presence []string
}

// watch attaches the client, as a listener if it may not call.
func (s *goSession) watch(ctx context.Context) (_ *goSignals, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := &s.signals
	if g.session != nil {
		return g, nil
	}
	if s.member, err = s.client.Resume(ctx, s.id, s.secret); codeOf(err) == "permission_denied" {
		s.member, err = s.client.Listen(ctx, s.id, s.secret)
	}
	g.session = s.member
	if err != nil {
		return nil, err
	}
	g.session.OnSignal(func(v baton.Signal) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.signals = append(g.signals, fmt.Sprintf(" %s=%s@%s ", v.Name, v.Payload, v.From.Identity))
	})
	g.session.OnPresence(func(others []baton.Presence) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.presence = nil
		for _, v := range others {
			g.presence = append(g.presence, fmt.Sprintf(" =%s@%s ", v.Payload, v.Tab.Identity))
		}
	})
	return g, nil
}

func (s *goSession) send(ctx context.Context, name string, n int) error {
	g, err := s.watch(ctx)
	switch {
	case err != nil:
		return err
	case name == "":
		return g.session.SetPresence(fmt.Append(nil, n))
	}
	return g.session.SendSignal(methodOf(s.id, name), fmt.Append(nil, n))
}

func (s *goSession) seen(ctx context.Context) (string, error) {
	g, err := s.watch(ctx)
	if err != nil {
		return "", err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return strings.Join(slices.Concat(g.signals, g.presence), ""), nil
}
