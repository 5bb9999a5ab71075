package paths

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// handleLogins lets users into the sessions with "doc" in their ids. A user may open the ids that end with the user's name.
func handleLogins(mux *handlers.Mux) {
	mux.HandleType("go:", handlers.SessionType{
		TTL: time.Hour,
		Authorize: func(v *handlers.View, l handlers.AccessRequest) (baton.Permission, error) {
			if !strings.Contains(l.Session, "doc") {
				return 0, nil
			}
			if l.User == l.Opener {
				return baton.PermitClose, nil
			}
			shared, _ := v.Get("user/" + l.User)
			return map[string]baton.Permission{"listen": baton.PermitListen, "call": baton.PermitCall}[string(shared)], nil
		},
		AuthorizeOpen: func(_ context.Context, l handlers.AccessRequest) (bool, error) {
			return strings.HasSuffix(l.Session, l.User), nil
		},
	})
	// share sets a user's permission, and counts like add.
	mux.Handle("share", func(tx *handlers.Tx, payload []byte) ([]byte, error) {
		var in input
		if err := json.Unmarshal(payload, &in); err != nil {
			return nil, err
		}
		n, err := tx.Incr("n", 1)
		err = errors.Join(err, tx.Put("user/"+in.User, []byte(in.Permission)), tx.Expel(in.User), counted.Push(tx, int(n)))
		return fmt.Appendf(nil, `{"n":%d}`, n), err
	})
}

// logIn returns the handle of a new client that has no secret.
func (p *path) logIn(user, id string) session { return p.dial(p.name(user)).session(id, nil) }

// share returns the count.
func (p *path) share(s session, user, permission string) int {
	p.Helper()
	out, err := s.call(p.ctx, "share", input{User: p.name(user), Permission: permission})
	rig.Must(p, err)
	return out.N
}

func (p *path) checkCallRefused(who string, s session, codes ...string) {
	p.Helper()
	_, err := s.call(p.ctx, "add", input{})
	p.checkRefused("a call of "+who, err, codes...)
}

func loginOnTwoDevices(p *path) {
	id := p.id("doc-ada")
	laptop, phone := p.logIn("ada", id), p.logIn("ada", id)
	first, second := p.flood(laptop, 1, input{}), p.flood(phone, 1, input{})
	rig.Must(p, errors.Join(<-first, <-second))
	p.checkCount(laptop, 2)

	p.checkCallRefused("a user who was not invited", p.logIn("bob", id), "permission_denied")
	p.share(phone, "bob", "listen")
	f, n := p.follow(p.logIn("bob", id), laptop)
	p.checkCallRefused("a viewer", p.logIn("bob", id), "permission_denied")
	p.share(phone, "bob", "call")
	p.add(p.logIn("bob", id), n+2, input{})
	f.expectUpTo(n + 2) // the listener was expelled, and admitted again

	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (any, error) { return nil, a.CloseSession(p.ctx, admin.SessionAct{ID: id}) })
	rig.Must(p, err)
	f.expectEnd(gone...)
	for range 2 {
		p.checkCallRefused("a handle of the ended session", laptop, gone...)
	}
	tablet := p.logIn("ada", id)
	p.add(tablet, 1, input{})
	for range 2 {
		p.checkCallRefused("a handle of the former session", phone, gone...)
	}
	p.checkCount(tablet, 1)
}

func expulsion(p *path) {
	id := p.prepare(p.name("ada"), baton.OpenOptions{ID: p.id("doc-ada"), Shared: true})
	ada, bob, eve := p.logIn("ada", id), p.logIn("bob", id), p.logIn("eve", id)
	p.share(ada, "bob", "call")
	p.share(ada, "eve", "call")
	bobs, _ := p.follow(p.logIn("bob", id), bob)
	eves, n := p.follow(p.logIn("eve", id), eve)

	p.share(ada, "eve", "")
	p.checkCallRefused("an expelled user", eve, "permission_denied")
	p.add(bob, n+2, input{})
	eves.expectEnd("permission_denied")

	p.move(id, p.cluster.peer)
	p.add(bob, n+3, input{})
	bobs.expectUpTo(n + 3)
	p.checkCallRefused("an expelled user after a move", p.logIn("eve", id), "permission_denied")

	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.Disconnected, error) {
		return a.Disconnect(p.ctx, admin.DisconnectRequest{Identity: p.name("bob")})
	})
	rig.Must(p, err)
	p.add(ada, n+4, input{})
	bobs.expectEnd("revoked")
	p.checkCallRefused("a revoked user", p.logIn("bob", id), "revoked")
}

func loginAndCrash(p *path) {
	c, id := p.cluster, p.prepare(p.name("ada"), baton.OpenOptions{ID: p.id("doc-ada"), Shared: true})
	logIn := func(user string) session {
		return p.driver.dial(p.T, c, login{addr: p.entry().User, spare: c.peer.User, credentials: p.name(user)}).session(id, nil)
	}
	ada, eve := logIn("ada"), logIn("eve")
	p.share(ada, "eve", "call")
	f, n := p.follow(logIn("ada"), eve)
	p.share(ada, "eve", "")
	p.together(func() error {
		p.atEnd(c.startNodes)
		c.kill(c.owner)
		return nil
	})
	p.add(ada, n+2, input{})
	p.checkCallRefused("an expelled user after a crash", eve, "permission_denied")
	p.add(ada, n+3, input{})
	f.expectUpTo(n + 3)
}

func unauthorized(p *path) {
	id := p.prepare(p.name("ada"), baton.OpenOptions{ID: p.id("doc-ada"), Shared: true})
	p.checkCallRefused("a client without credentials", p.dial("").session(id, nil), "not_authorised")
	eve := p.dial(p.name("eve"))
	p.checkRefusalsAreFree(func() {
		p.checkCallRefused("an unauthorized user", eve.session(id, nil), "permission_denied")
	}, func() {
		p.checkCallRefused("a user who may not open the id", eve.session(p.id("doc"), nil), "unknown_session")
	})
}
