package worker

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
