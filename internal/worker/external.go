package worker

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// externalCall is the part of a request that a node sent for a caller outside the cluster. The
// methods that the common path calls accept a nil receiver.
type externalCall struct {
	caller *wire.ExternalCaller
	keyed  *wire.KeyedCall // nil without an idempotency key

	// The following fields describe the request's latest run.
	admitted bool // the caller has access to the session
	isNew    bool // the key had no record, so the outcome must be recorded
	replayed bool
}

// setExternalCaller turns a node's request into the request of c's caller. To middleware, a back end's
// call is a node's call, and the call of a ticket's holder is a client's call.
func (r *request) setExternalCaller(session string, c *wire.NodeCall) {
	r.external, r.internal = &externalCall{caller: c.GetCaller()}, false
	if !c.GetCaller().GetBackend() {
		r.origin, r.tab = handler.FromClient, wire.Tab{ID: c.GetCaller().GetTab(), Identity: c.GetCaller().GetGrant().GetIdentity()}
	}
	if c.GetKey() != "" {
		// Any call with a key may be a retry of a call through another node.
		r.external.keyed, r.again = wire.NewKeyedCall(session, c), true
	}
}

// checkExternalCaller returns an error unless the caller of r has the needed permission in the
// activation's session. It also sets r.internal. The calling node has checked the same, but the
// request may have waited since.
func (a *access) checkExternalCaller(session string, act *activation, r *request, needed wire.Permission) (denial *wire.Error) {
	c := r.external.caller
	if c.GetBackend() {
		r.internal = c.GetInternal()
		return a.checkAPIToken(c.GetTokenHash())
	}
	g := c.GetGrant()
	permission := PermissionOf(g, act.opener)
	switch {
	case g.GetLogin() != nil && !g.Life().IsSameSession(act.life):
		return wire.Errorf(wire.Code_SESSION_EXPIRED, "the session has ended, and another was opened with its id")
	case !act.admitsLogin(g):
		return errExpelled
	case !g.Life().IsSameSession(act.life):
		return wire.Errorf(wire.Code_BAD_SECRET, "the ticket is for another session of the same id: get a new ticket")
	case g.GetExpiresUs() != 0 && g.GetExpiresUs() <= a.w.cfg.Wall().UnixMicro():
		return wire.Errorf(wire.Code_TOKEN_EXPIRED, "the caller's credentials have expired: get new credentials")
	case permission < needed:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this ticket or user may only listen and query")
	}
	r.internal = permission == wire.Permission_PERMISSION_INTERNAL
	a.w.cfg.View(func(st *store.Reader) { denial = denialError(st, session, g) })
	return denial
}

// checkAPIToken returns REVOKED if the token with a hash is still unknown after the local state machine
// has caught up with the log: a new token may not have arrived yet. An empty hash is accepted.
func (a *access) checkAPIToken(hash []byte) *wire.Error {
	isKnown := func() (known bool) {
		a.w.cfg.View(func(st *store.Reader) { known = st.APITokenByHash(hash) != nil })
		return known
	}
	if len(hash) == 0 || isKnown() {
		return nil
	}
	if a.w.cfg.CatchUp != nil {
		if !a.w.awaitBriefly(a.w.router.CatchUp) {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the session's owner cannot check the API token at present: call again")
		}
		if isKnown() {
			return nil
		}
	}
	return wire.Errorf(wire.Code_REVOKED, "the API token was revoked, or has expired")
}

// prepareExternalCall sets the outcome of an external call whose handler must not run: the caller
// has no access, or the key has a record or gets none.
func (b *batch) prepareExternalCall(r *request) {
	x := r.external
	if x == nil {
		return
	}
	r.outcome, x.isNew, x.replayed = nil, false, false
	denial := b.s.w.access.checkExternalCaller(b.s.id, b.act, r, wire.Permission_PERMISSION_CALL)
	if x.admitted = denial == nil; !x.admitted {
		r.outcome = &wire.Reply{Seq: r.seq, Code: denial.Code, Message: denial.Message}
		return
	}
	if x.keyed == nil {
		return
	}
	switch first, code := b.lookUpKey(x.keyed); {
	case code != wire.Code_OK:
		r.outcome = &wire.Reply{Seq: r.seq, Code: code, Message: refusalMessage(code)}
	case first != nil:
		r.outcome, x.replayed = &wire.Reply{
			Seq:     r.seq,
			Code:    first.GetCode(),
			Message: first.GetMessage(),
			Payload: first.GetPayload(),
		}, true
	default:
		x.isNew = true
	}
}

// adjustFence gives the handler the caller's identity and, for a call with a key, a client and seq
// that are the same through every node. Like the key's record, they hold in a later session of the same id
// only for a back end.
func (x *externalCall) adjustFence(f *handler.Fence, act *activation) {
	if x == nil {
		return
	}
	if !x.caller.GetBackend() {
		f.Identity = x.caller.GetGrant().GetIdentity()
	}
	if k := x.keyed; k != nil {
		f.Client, f.Seq = fmt.Sprintf("key %016x%016x", k.GetKeyHigh(), k.GetKeyLow()), 1
		if !x.caller.GetBackend() {
			f.Seq = act.opening
		}
	}
}

// completeOrigin makes the call's Write restart the session's TTL, and record its reply.
func (x *externalCall) completeOrigin(from *wire.NodeOrigin, reply *wire.Reply) {
	if x == nil {
		return
	}
	from.Renew = x.admitted
	if x.isNew && !from.GetRefused() && isFinalOutcome(reply.GetCode()) {
		from.Record = x.keyed
	}
}

// isFinalOutcome reports whether a repeat of a call must get the same code. After the other codes
// nothing has changed, and a repeat runs the handler.
func isFinalOutcome(code wire.Code) bool {
	switch code {
	case wire.Code_DEADLINE_EXCEEDED, wire.Code_CANCELLED, wire.Code_UNKNOWN_METHOD, wire.Code_PERMISSION_DENIED,
		wire.Code_UPGRADE_FAILED, wire.Code_SESSION_CLOSED:
		return false
	}
	return !code.Retryable()
}

// markReplayed sets Replayed in the committed reply to a call that was answered from a record.
func (x *externalCall) markReplayed(reply *wire.Reply) *wire.Reply {
	if x == nil || !x.replayed {
		return reply
	}
	return &wire.Reply{Seq: reply.GetSeq(), Code: reply.GetCode(), Message: reply.GetMessage(), Payload: reply.GetPayload(), Replayed: true}
}
