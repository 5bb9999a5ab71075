package unowned

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

// A write of keys that opens its session is one step, so that its refusal leaves no session (P8). If the session would need an
// owner, the leader thus runs the write on the missing session, with the node's middleware. It commits the write if the
// session has no type, and the middleware adds nothing that needs an owner. A type must create its session before any code
// of the application sees it, so there the leader only looks for a refusal, and only if there is no middleware.

// AcceptsOpening reports whether a request is such a write, provided that its session is missing.
func (s *Server) AcceptsOpening(req *wire.UnownedReq) bool {
	call, get := req.GetCall(), s.cfg.App.Method(kv.MethodGet)
	isWrite := req.GetOpen() && kv.IsWrite(call.GetMethod()) && call.GetCaller().GetBackend()
	return isWrite && get.Builtin && (get.Quick || !s.cfg.App.HasType(req.GetSession()))
}

func (s *Server) serveOpening(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	a := attempt{cfg: &s.cfg, req: req, isCurrent: true, onlyOpens: true}
	resp, err := a.run(ctx)
	if resp == nil && err == nil || resp.GetReply().GetCode() == wire.Code_HANDLER_ERROR { // middleware may rely on its owner
		return needsOwner(), nil
	}
	return resp, err
}
