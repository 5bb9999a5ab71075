package operator

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// forwardTimeout bounds a forwarded request that has no deadline.
	forwardTimeout = 10 * time.Minute
	// leaderWait is how long a request waits for a leader: several elections. leaderPoll is
	// the pause between attempts.
	leaderWait = 5 * time.Second
	leaderPoll = 50 * time.Millisecond
)

// ForwardingMethod returns the call between nodes that carries m to the leader. m.Leader must be set.
func ForwardingMethod[Req, Resp any](m admin.Method[Req, Resp]) peer.JSONMethod[Req, Resp] {
	return peer.JSONMethod[Req, Resp]("admin.forward" + m.Path)
}

// viaLeader returns a handler that calls local if this node leads, and otherwise forwards the
// request. It retries after NOT_LEADER, which means that nothing was executed, and returns that
// code after leaderWait.
func viaLeader[Req, Resp any](o *Operator, m admin.Method[Req, Resp], local handler[Req, Resp]) handler[Req, Resp] {
	attempt := func(ctx context.Context, req Req) (resp Resp, err error) {
		if o.cfg.Group.IsLeader() {
			return local(ctx, req)
		}
		_, addr := o.cfg.Group.Leader()
		if addr == "" {
			return resp, wire.Errorf(wire.Code_NOT_LEADER, "no leader is known")
		}
		resp, err = ForwardingMethod(m).Call(ctx, o.cfg.Roster.Peers, addr, req)
		if peer.WasNeverSent(err) && wire.CodeOf(err) == wire.Code_UNAVAILABLE {
			err = wire.Errorf(wire.Code_NOT_LEADER, "cannot reach the last known leader: %v", err)
		}
		return resp, err
	}
	return func(ctx context.Context, req Req) (Resp, error) {
		ctx, cancel := withForwardTimeout(ctx)
		defer cancel()
		for until := o.cfg.Clock.Now() + leaderWait; ; {
			resp, err := attempt(ctx, req)
			if wire.CodeOf(err) != wire.Code_NOT_LEADER {
				return resp, err
			}
			if o.cfg.Clock.Now() >= until || env.Sleep(ctx, o.cfg.Clock, leaderPoll) != nil {
				return resp, wire.Errorf(wire.Code_NOT_LEADER, "the cluster has no leader at the moment: retry")
			}
		}
	}
}

// withForwardTimeout gives ctx a deadline if it has none.
func withForwardTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, forwardTimeout)
}
