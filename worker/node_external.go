package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
)

// externalCall holds the extra fields of a request that a node has forwarded for a caller outside the cluster, such as
// an HTTP client. The methods that all requests pass through accept a nil receiver.
type externalCall struct {
	caller *wire.ExternalCaller
	keyed  *wire.KeyedCall // nil without an idempotency key
	shed   *wire.Error     // the call's reply, if it was refused in an overload; see Worker.shedCalls
	// awaitsJoin is set while the call waits for the join hook of its user. joinRefusal is set if that hook has refused.
	awaitsJoin  bool
	joinRefusal *wire.Error

	// The following fields describe the request's latest run.
	admitted     bool // the caller has access to the session
	isNew        bool // the idempotency key was not used before, so the reply must be recorded
	recordsError bool // the Write records an error under the idempotency key
}

// setExternalCaller marks a node's request as made for a caller outside the cluster, such as an HTTP client. Middleware
// then sees a back end with an API token as a node, and any other caller as a client.
func (r *request) setExternalCaller(session string, c *wire.NodeCall) {
	r.external, r.permission = &externalCall{caller: c.GetCaller()}, wire.Permission_PERMISSION_UNSPECIFIED
	if !c.GetCaller().GetBackend() {
		r.origin, r.tab = handler.FromClient, wire.Tab{ID: c.GetCaller().GetTab(), Identity: c.GetCaller().GetGrant().GetIdentity()}
	}
	if c.GetKey() != "" {
		// Any call with a key may be a retry of a call through another node.
		r.external.keyed, r.again = wire.NewKeyedCall(session, c), true
	}
}

// checkExternalCaller returns an error unless the outside caller (such as an HTTP client) of a request has the given
// permission in the session. It also sets r.permission. The node that forwarded the request has checked the same, but the
// access may have ended while the request waited.
func (a *access) checkExternalCaller(session string, act *activation, r *request, needed wire.Permission) (denial *wire.Error) {
	c := r.external.caller
	if c.GetBackend() {
		r.permission = c.GetPermission()
		return a.checkAPIToken(c.GetTokenHash())
	}
	g := c.GetGrant()
	permission := PermissionOf(g, act.opener)
	switch {
	case g.GetLogin() != nil && !g.Life().IsSameSession(act.life):
		return wire.Errorf(wire.Code_SESSION_EXPIRED, "the session has ended, and another was opened with its id")
	case !act.admitsLogin(g):
		return ingress.ErrExpelled
	case !g.Life().IsSameSession(act.life):
		return wire.Errorf(wire.Code_BAD_SECRET, "the ticket is for another session of the same id: get a new ticket")
	case g.GetExpiresUs() != 0 && g.GetExpiresUs() <= a.w.cfg.Wall().UnixMicro():
		return wire.Errorf(wire.Code_TOKEN_EXPIRED, "the caller's credentials have expired: get new credentials")
	case permission < needed:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this ticket or user may only listen and query")
	}
	r.permission = permission
	a.w.cfg.View(func(st *state.Reader) { denial = ingress.DenialError(st, session, g) })
	return denial
}

// checkAPIToken returns REVOKED unless the API token with the given hash exists. A new token may not have reached the
// local replica yet, so the replica first catches up with the log; if that takes too long, the error is UNAVAILABLE. An
// empty hash is accepted.
func (a *access) checkAPIToken(hash []byte) *wire.Error {
	isKnown := func() (known bool) {
		a.w.cfg.View(func(st *state.Reader) { known = st.APITokenByHash(hash) != nil })
		return known
	}
	if len(hash) == 0 || isKnown() {
		return nil
	}
	if !a.w.awaitBriefly(a.w.router.CatchUp) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the session's owner cannot check the API token at present: call again")
	}
	if isKnown() {
		return nil
	}
	return wire.Errorf(wire.Code_REVOKED, "the API token was revoked, or has expired")
}

// prepareExternalCall checks the access and the idempotency key of a call from outside the cluster, such as an HTTP
// call. It sets r.outcome, so that the handler does not run, if the caller has no access, if the call was shed, if
// the key already has a recorded reply, or if the key or the join is refused. It does nothing for other requests.
func (b *batch) prepareExternalCall(r *request) {
	x := r.external
	if x == nil {
		return
	}
	r.outcome, x.isNew = nil, false
	denial := b.s.w.access.checkExternalCaller(b.s.id, b.act, r, wire.Permission_PERMISSION_CALL)
	if x.admitted = denial == nil; !x.admitted {
		r.outcome = &wire.Reply{Seq: r.seq, Code: denial.Code, Message: denial.Message}
		return
	}
	if x.shed != nil {
		r.outcome = &wire.Reply{Seq: r.seq, Code: x.shed.Code, Message: x.shed.Message}
		return
	}
	if x.keyed != nil {
		b.checkKey(r)
	}
	if refusal := b.joinRefusalOf(r); r.outcome == nil && refusal != nil {
		r.outcome = &wire.Reply{Seq: r.seq, Code: refusal.Code, Message: refusal.Message}
		x.isNew = false // the refusal may be retryable
	}
}

// checkKey looks up the idempotency key of a call from outside the cluster. It sets r.outcome unless the key is new.
func (b *batch) checkKey(r *request) {
	x := r.external
	switch first, code := b.lookUpKey(x.keyed); {
	case code == wire.Code_TOO_MANY_KEYS && (r.method == kv.MethodDelete || r.method == kv.MethodUpdate):
		x.isNew = true // the log lets a deletion pass
	case code != wire.Code_OK:
		r.outcome = &wire.Reply{Seq: r.seq, Code: code, Message: handler.RefusalMessage(code)}
	case first != nil:
		r.outcome = &wire.Reply{Seq: r.seq, Code: first.GetCode(), Message: first.GetMessage(), Payload: first.GetPayload(), Replayed: true}
	default:
		x.isNew = true
	}
}

// adjustFence puts the identity of an outside caller into the Fence that the handler gets. For a call with an
// idempotency key it also derives Client and Seq from that key, so that they are the same whichever node forwards the
// call. For a back end they stay the same even in a later session with the same id, as the key's record does.
func (x *externalCall) adjustFence(f *handler.Fence, act *activation) {
	if x == nil {
		return
	}
	if !x.caller.GetBackend() {
		f.Identity = x.caller.GetGrant().GetIdentity()
	}
	if k := x.keyed; k != nil {
		f.Client, f.Seq = k.Client(), 1
		if !x.caller.GetBackend() {
			f.Seq = act.opening
		}
	}
}

// completeOrigin makes the Write of a call from outside the cluster record its reply under the idempotency key, if the key
// is new and the outcome is final.
func (x *externalCall) completeOrigin(from *wire.NodeOrigin, reply *wire.Reply) {
	if x == nil {
		return
	}
	if x.isNew && !from.GetRefused() && isFinalOutcome(reply.GetCode()) {
		from.Record = x.keyed
	}
	x.recordsError = from.Record != nil && reply.GetCode() != wire.Code_OK
}

// isFinalOutcome reports whether a reply with this code is recorded in the call's Write, so that a repeat
// gets the same reply. After the other codes nothing has changed. The gateway records those that its caller must not retry.
func isFinalOutcome(code wire.Code) bool {
	switch code {
	case wire.Code_DEADLINE_EXCEEDED, wire.Code_CANCELLED, wire.Code_UNKNOWN_METHOD, wire.Code_PERMISSION_DENIED,
		wire.Code_UPGRADE_FAILED, wire.Code_SESSION_CLOSED, wire.Code_QUOTA_EXCEEDED:
		return false
	}
	return !code.Retryable()
}
