package cells

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// The methods that find and open the sessions of another cell. A node's router serves them.
var (
	MethodLocate = peer.Method[*wire.LocateReq, *wire.LocateResp]{Name: "session.locate", ServedBy: peer.NodeOfCell, Lane: peer.SessionLane}
	MethodOpen   = peer.Method[*wire.OpenSession, *wire.Result]{Name: "session.open", ServedBy: peer.NodeOfCell, Lane: peer.SessionLane}
)

// slowAfter is how long a client's request waits for another cell before its node is pinged. With silentAfter it is
// below the time after which the client avoids this node.
const slowAfter = 200 * time.Millisecond

// Locate looks a session up in another cell. It fails with RETRY or STATE_TOO_NEW.
func (c *Client) Locate(ctx context.Context, cell uint32, req *wire.LocateReq) (*wire.LocateResp, error) {
	return callForClient(ctx, c, cell, MethodLocate, req)
}

// Open commits an Open in another cell. It fails with RETRY or STATE_TOO_NEW, and the Open may still take effect.
func (c *Client) Open(ctx context.Context, cell uint32, o *wire.OpenSession) (*wire.Result, error) {
	return callForClient(ctx, c, cell, MethodOpen, o)
}

// Responds is [Health.Responds].
func (c *Client) Responds(ctx context.Context, cell uint32) bool { return c.health.Responds(ctx, cell) }

// callForClient is like Call. It waits for a slow node, but not for a silent one. It never returns UNAVAILABLE, which
// would make the client avoid this node.
func callForClient[Req, Resp any](ctx context.Context, c *Client, cell uint32, m peer.Method[Req, Resp], req Req) (resp Resp, err error) {
	if err := context.Cause(c.health.Uptime(cell)); err != nil {
		return resp, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.cfg.Clock.AfterFunc(slowAfter, func() {
		if !c.health.contactServes(ctx, destination{cell, m.ServedBy}) {
			cancel()
		}
	}).Stop()
	resp, err = Call(ctx, c, cell, m, req)
	if code := wire.CodeOf(err); err != nil && code != wire.Code_RETRY && code != wire.Code_STATE_TOO_NEW {
		err = wire.Errorf(wire.Code_RETRY, "the session's cell cannot serve at the moment (%s): retry", wire.AsError(err).Message)
	}
	return resp, err
}
