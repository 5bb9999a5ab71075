package worker

import "github.com/baton-cluster/baton/internal/wire"

// meteredLink is a Link whose client may have a rate.
type meteredLink interface{ ChargeWrites(bytes int) }

// chargeWrites charges a request's caller for the bytes that the handler has written beyond the payload, which the
// caller has paid for already (P9).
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

// user returns handler.Request.User. Go clients without an identity count as back ends, as they do for rates.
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
