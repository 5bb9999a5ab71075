package server

import (
	"context"
	"net/http"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/gateway/httpapi"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/store"
)

// openGateways connects the HTTP API to other cells.
func (n *Node) openGateways(context.Context) error {
	n.web.views = httpapi.NewViews(httpapi.Replica{
		View: n.cluster.FSM().View, WatchSession: n.cluster.FSM().WatchSession, CatchUp: n.worker.Router().CatchUp,
		HasLeader: func() bool {
			id, _ := n.cluster.Leader()
			return id != ""
		},
	}, n.cells, n.cluster.FSM().Subscribe)
	n.web.views.RegisterPeerCalls(n.services)
	return nil
}

// openHTTPAPI constructs the HTTP API of the web port.
func (n *Node) openHTTPAPI(auth *authorizer) *httpapi.API {
	api := httpapi.New(httpapi.Config{
		Sessions: n.backend, Views: n.web.views, Users: httpUsers{auth, n.rates}, Signer: n.identity, Wall: n.wall,
		AllowOrigin: func(r *http.Request) bool { return n.web.gateway.AllowOrigin(r) }, // the gateway needs the API, so it is constructed later
	})
	n.cluster.FSM().Subscribe(func(_ uint64, events []store.Event) { api.Observe(events) })
	n.spawn(func() { api.Run(n.ctx) })
	return api
}

// httpUsers implements httpapi.Users with the rules of the other transports.
type httpUsers struct {
	auth  *authorizer
	rates *userRates
}

func (u httpUsers) Authorize(ctx context.Context, c httpapi.Client) (worker.Admission, error) {
	r := AuthRequest{
		Credentials: c.Credentials, Remote: c.Remote, Transport: "http", Session: c.Session, Resume: c.Open == nil, Permission: baton.Permission(c.Permission),
	}
	if c.Open != nil {
		r.TTL, r.Shared = c.Open.TTL, c.Open.Shared
	}
	if c.Counted {
		return u.auth.admitNew(ctx, r)
	}
	return u.auth.checkCredentials(ctx, r)
}

func (u httpUsers) AwaitRate(ctx context.Context, g *wire.Grant, writes bool, bytes int) error {
	if !u.rates.limits(g) {
		return nil
	}
	user := u.rates.acquire(g.GetIdentity())
	defer u.rates.release(user)
	work := workFrame
	if writes {
		work = workCall
	}
	if u.rates.wait(ctx, user, work+bytes) != nil {
		return wire.Errorf(wire.Code_TOO_MANY, "this user is over the rate limit: retry later")
	}
	return nil
}

func (u httpUsers) ChargeReply(g *wire.Grant, bytes int) {
	if u.rates.limits(g) {
		user := u.rates.acquire(g.GetIdentity())
		defer u.rates.release(user)
		u.rates.charge(user, bytes/readDivisor)
	}
}

func (httpUsers) QuotaAddress(remote string) []byte { return quotaAddress(remote) }
