package worker

import (
	"cmp"
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// meteredLink is a Link whose client may have a rate limit. rpcnet.Meter documents the methods.
type meteredLink interface {
	ChargeWrites(bytes int)
	AwaitRun(ctx context.Context) error
	ChargeRun(bytes int)
}

// meter returns what keeps the client's rate, if there is anything.
func (att *attachment) meter() (meteredLink, bool) {
	link := att.link
	if att.gate != nil {
		link = att.gate.Link
	}
	m, ok := link.(meteredLink)
	return m, ok
}

// awaitRate blocks until the client's rate allows a run of a followed query. It fails only if ctx ends.
func (att *attachment) awaitRate(ctx context.Context) error {
	if m, ok := att.meter(); ok {
		return m.AwaitRun(ctx)
	}
	return nil
}

// chargeRun counts the input and the reply of such a run against the client's rate.
func (att *attachment) chargeRun(bytes int) {
	if m, ok := att.meter(); ok {
		m.ChargeRun(bytes)
	}
}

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
		if m, ok := r.att.meter(); ok {
			m.ChargeWrites(extra)
		}
	}
}

// user returns the key under which the request's user takes turns with other users at an app (handler.Request.User). It
// returns the zero key for trusted callers: nodes, back ends, clients with the permission internal, and Go clients
// without an identity.
func (r *request) user() wire.CallerKey {
	switch {
	case r.isInternal():
	case r.external != nil && !r.external.caller.GetBackend():
		return r.external.caller.Key()
	case r.att == nil:
	case r.att.grant.GetIdentity() != "", r.att.guest, r.att.listens:
		return r.att.grant.Key()
	}
	return wire.CallerKey{}
}

// onBehalfOf returns the user or the anonymous address for whom the request's work counts: its caller, or whoever has
// caused its alarm, message or hook. It returns the zero key for the work of trusted callers.
func (r *request) onBehalfOf() wire.CallerKey { return cmp.Or(r.user(), r.causedBy) }

// userOf is like onBehalfOf, but also knows the user of a task that reports or calls.
func (b *batch) userOf(r *request) wire.CallerKey {
	if r.report != nil {
		return b.state.Timer(r.report.GetTask()).Caller()
	}
	return r.onBehalfOf()
}

// nameUser records in a Write, and in the alarms, tasks and messages that it makes, for whom they count. Messages
// without a user count for the session's opener, so that a tick or a hook cannot store beyond all quotas.
func (b *batch) nameUser(w *wire.Write, r *request) {
	user := b.userOf(r)
	for _, m := range w.GetSends() {
		m.User = cmp.Or(user, wire.UserKey(b.act.opener)).Encode()
	}
	if user.IsZero() {
		isAlarm := w.GetTimer() != nil && !w.GetTimer().GetId().IsTask()
		if isAlarm || r.origin == handler.FromLeave || r.method == wire.RoomCallMethod {
			w.User = []byte(wire.UnknownUser)
		}
		return
	}
	w.ByOpener = user == wire.UserKey(b.act.opener)
	if !w.ByOpener {
		w.User = user.Encode()
	}
	for _, t := range w.GetTimers() {
		if !t.GetCancel() && !t.GetKeepPayload() && !t.GetId().IsStream() {
			t.User = user.Encode()
		}
	}
}
