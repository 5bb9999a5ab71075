package server

import (
	"context"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server/auth"
)

// AuthRequest describes a client that wants to open a session or to attach to one; see
// Config.Authorize.
type AuthRequest = auth.Request

// Identity returns the identity of the client that opened a session, for hooks
// like [handlers.LiveHooks].Resume and [handlers.Mux.OnEnd], which run without a client.
func (n *Node) Identity(session string) handlers.Identity {
	return handlers.Identity{Name: n.worker.Identity(session)}
}

// Anyone is a Config.Authorize that lets every client open sessions.
func Anyone(context.Context, AuthRequest) (handlers.Identity, error) { return handlers.Identity{}, nil }

// authorize decides about a client: by the program's own hook, or else by the cluster's rules.
func (n *Node) authorize(ctx context.Context, r AuthRequest) (handlers.Identity, error) {
	ctx = n.withAudienceRule(ctx)
	switch {
	case n.cfg.Authorize != nil:
		return n.cfg.Authorize(ctx, r)
	case n.embedding.hasToken(r.Credentials):
		return handlers.Identity{}, nil
	}
	return n.rules.Authorize(ctx, r)
}
