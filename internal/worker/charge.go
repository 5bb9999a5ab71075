package worker

import "github.com/baton-cluster/baton/internal/wire"

// meteredLink is a Link whose client may have a rate limit. ChargeWrites counts written bytes against that limit.
type meteredLink interface{ ChargeWrites(bytes int) }

// chargeWrites counts the bytes that a handler has written against the rate limit of the request's caller (P9). It
// subtracts the size of the request's payload, which was counted when the request arrived.
func (w *Worker) chargeWrites(r *request, written int) {
	extra := written - len(r.payload)
	if extra <= 0 {
		return
	}
	if list, ok := r.work.(*callList); ok && r.external != nil && w.cfg.ChargeWrites != nil {
		w.cfg.ChargeWrites(list.caller.GetWorker(), r.external.caller, extra)
	} else if r.att != nil {
		if link, ok := r.att.link.(meteredLink); ok {
			link.ChargeWrites(extra)
		}
	}
}

// user returns the key under which the request's user takes turns with other users at an app (handler.Request.User). It
// returns the zero key for trusted callers: nodes, back ends, clients with the permission internal, and Go clients
// without an identity.
func (r *request) user() wire.CallerKey {
	switch {
	case r.internal:
	case r.external != nil && !r.external.caller.GetBackend():
		return r.external.caller.Key()
	case r.att != nil && (r.att.grant.GetIdentity() != "" || r.att.guest || r.att.listens):
		return r.att.grant.Key()
	}
	return wire.CallerKey{}
}
