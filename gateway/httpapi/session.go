package httpapi

import (
	"cmp"
	"net/http"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/ingress"
	"github.com/baton-cluster/baton/worker/nodecall"
)

// openedBody is the response to PUT /v1/sessions/ID.
type openedBody struct {
	ID     string `json:"id"`
	Ticket string `json:"ticket,omitempty"`
}

// ttlOption is a TTL that JSON gives in seconds, or as "never". It is negative for any other value.
type ttlOption time.Duration

func (t *ttlOption) UnmarshalJSON(text []byte) error {
	switch seconds, err := strconv.ParseUint(string(text), 10, 32); {
	case string(text) == "null":
	case string(text) == `"never"`:
		*t = ttlOption(wire.TTLNever)
	case err != nil:
		*t = -1
	default:
		*t = ttlOption(time.Duration(seconds) * time.Second)
	}
	return nil
}

func (t ttlOption) microseconds() uint64 { return uint64(time.Duration(max(t, 0)).Microseconds()) }

// parseOpenOptions decodes the body of PUT /v1/sessions/ID.
func parseOpenOptions(session string, body []byte) (nodecall.SessionOptions, error) {
	var o struct {
		TTL      ttlOption   `json:"ttl_s"`
		Shared   bool        `json:"shared"`
		Identity restriction `json:"identity"`
		Secret   []byte      `json:"secret"`
	}
	err := decodeOptions(body, &o)
	switch {
	case err != nil:
	case o.TTL != 0 && !wire.IsValidTTL(o.TTL.microseconds()):
		err = wire.Errorf(wire.Code_BAD_REQUEST, `ttl_s is 1 to %.0f, or "never"`, wire.TTLMax.Seconds())
	case len(o.Identity) > wire.IdentityBytesMax:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "an identity has at most %d bytes", wire.IdentityBytesMax)
	case o.Secret != nil && len(o.Secret) != wire.SecretBytes:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "a secret is %d bytes in base64", wire.SecretBytes)
	}
	return nodecall.SessionOptions{
		ID:       session,
		Secret:   o.Secret,
		TTL:      time.Duration(o.TTL),
		Shared:   o.Shared,
		Identity: string(o.Identity),
	}, err
}

func (x *exchange) serveOpen() error {
	o, err := parseOpenOptions(x.session, x.body)
	switch {
	case err != nil:
		return err
	case x.who.token == nil: // the ticket was valid, so the session exists
		x.writeJSON(http.StatusOK, openedBody{x.session, x.bearer})
		return nil
	}
	return x.openSession(o, &ingress.Admission{Token: x.who.token})
}

// serveCreate serves POST /v1/sessions, which opens a session with a generated id. A login has opened it already.
func (x *exchange) serveCreate() error {
	switch {
	case x.who.token != nil && x.who.permission < mayClose:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "creating a session needs a login, or an API token with the permission close")
	case x.who.token != nil:
		return x.serveOpen()
	}
	x.writeJSON(http.StatusCreated, openedBody{ID: x.session})
	return nil
}

// serveOpenByPage serves an open without a bearer token. The request counts against a budget only
// once it is authorized, so that unauthenticated clients cannot use up the budget of pages.
func (x *exchange) serveOpenByPage() error {
	o, page, err := x.authorizeOpen()
	if err != nil {
		x.paceUnauthenticated()
		return err
	}
	x.who = access{grant: page.Grant, permission: mayClose}
	if err := x.admit(); err != nil {
		return err
	}
	if err := x.reserve(admission.Usage{Count: 1}); err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach+len(x.body)); err != nil {
		return err
	}
	return x.openSession(o, &page)
}

// openSession opens the session unless it exists, and responds. If the request names an identity, an existing session must have
// that opener: whoever has taken the id must not get what is meant for that user (P7).
func (x *exchange) openSession(o nodecall.SessionOptions, opener *ingress.Admission) error {
	namesOpener := o.Identity != ""
	o.Identity = cmp.Or(o.Identity, opener.Grant.GetIdentity())
	nonce := x.nonce
	if nonce == nil && x.key != "" {
		nonce = wire.NonceOfKey(x.session, x.who.external(), x.key)
	}
	if x.key != "" {
		opener.Keys = &wire.OpenKeys{Own: wire.NewKeyedOpen(x.session, x.who.external(), x.key)}
	}
	_, secret, err := x.api.cfg.Sessions.OpenSessionFor(x.ctx, o, opener, nonce)
	if err == nil {
		x.writeJSON(http.StatusCreated, openedBody{x.session, ticket{x.session, secret}.String()})
	}
	if wire.CodeOf(err) != wire.Code_SESSION_EXISTS {
		return err
	}
	body := openedBody{ID: x.session}
	if o.Secret != nil || namesOpener {
		if err := x.api.auth.checkCurrent(x.ctx, x.subject(), func(st replica) error {
			if s, exists := st.Session(x.session); namesOpener && !exists {
				return wire.Errorf(wire.Code_SESSION_CLOSED, "the session has just ended: open it again")
			} else if namesOpener && s.Identity != o.Identity {
				return wire.Errorf(wire.Code_SESSION_EXISTS, "session %q exists, and was not opened with this identity", x.session)
			}
			if o.Secret != nil && secretMatches(o.Secret, st.Location(x.session)) {
				body.Ticket = ticket{x.session, o.Secret}.String()
			}
			return nil
		}); err != nil {
			return err
		}
	}
	x.writeJSON(http.StatusOK, body)
	return nil
}

// authorizeOpen reads the options of the session that a page opens, and authorizes the page.
func (x *exchange) authorizeOpen() (o nodecall.SessionOptions, page ingress.Admission, err error) {
	if err = x.readBody(unauthenticatedBodyBytesMax, func(admission.Usage) error { return nil }); err != nil {
		return o, page, err
	}
	if o, err = parseOpenOptions(x.session, x.body); err != nil {
		return o, page, err
	}
	page, err = x.api.auth.authorizePage(x.ctx, x.r, Client{Session: x.session, Permission: mayClose, Open: &o})
	switch {
	case err != nil:
	case page.Grant.GetAllowed() == mayListen:
		err = wire.Errorf(wire.Code_PERMISSION_DENIED, "this user may only listen")
	case o.Identity != "" && o.Identity != page.Grant.GetIdentity():
		err = wire.Errorf(wire.Code_PERMISSION_DENIED, "only a back end opens a session for another identity")
	}
	if err == nil {
		x.w.Header().Set(headerIdentityTag, wire.IdentityTag(page.Grant.GetIdentity()))
	}
	return o, page, err
}

// mayOpen reports whether the request opens its session if there is none. No request opens a generated id.
func (x *exchange) mayOpen() bool { return x.open && !wire.IsTypedID(x.session) }

// withSession runs use. If there is no session and the request may open it, it does so and runs use again.
func (x *exchange) withSession(use func() error) error {
	err := use()
	if !wire.CodeOf(err).IsGone() || !x.mayOpen() {
		return err
	}
	if err := x.openIfMissing(); err != nil {
		return err
	}
	return use()
}

func (x *exchange) openIfMissing() error {
	opener := &ingress.Admission{Token: x.who.token}
	if x.key != "" {
		opener.Keys = &wire.OpenKeys{Call: x.keyOfCall(x.who.external(), "", nil)}
	}
	_, _, err := x.api.cfg.Sessions.OpenSessionFor(x.ctx, nodecall.SessionOptions{ID: x.session}, opener, nil)
	if wire.CodeOf(err) == wire.Code_SESSION_EXISTS {
		return nil
	}
	return err
}

func (x *exchange) serveCall() error {
	reply, err := x.call(x.name, x.body)
	if err == nil {
		x.writeReply(reply)
	}
	return err
}

func (x *exchange) serveQuery() error {
	input := x.body
	if x.r.Method == http.MethodGet {
		input = []byte(x.params.Get("input"))
		if err := checkJSON(input); err != nil {
			return err
		}
	}
	reply, err := x.query(x.name, input)
	if err == nil {
		x.writeReply(reply)
	}
	return err
}

// call runs a method that may write, and sets the header Idempotent-Replayed.
func (x *exchange) call(method string, payload []byte) ([]byte, error) {
	req := nodecall.Request{Session: x.session, Method: method, Payload: payload, Key: x.key, Caller: x.who.external()}
	req.WillOpen = x.mayOpen()
	resp, err := x.sendCall(req)
	if x.key != "" && isFinalRefusal(err) && !resp.IsErrorRecorded {
		refusal := &wire.RecordRefusal{Key: x.keyOfCall(req.Caller, method, payload), Message: wire.AsError(err).Message}
		resp.Payload, err = x.recordRefusal(refusal, err)
	}
	x.setRetryAfter(err)
	x.nameOwner(resp)
	if resp.Replayed {
		x.w.Header()["Idempotent-Replayed"] = valueTrue
	}
	if u := x.chargeReply(len(resp.Payload)); u.Bytes > 0 { // the call has taken effect, so no limit refuses its reply
		x.addUsage(u)
	}
	return resp.Payload, err
}

// sendCall has the leader run a call if the session needs no owner for it, and otherwise the owner.
func (x *exchange) sendCall(req nodecall.Request) (nodecall.Response, error) {
	if resp, done, err := x.tryUnownedCall(&req); done {
		return resp, err
	}
	if resp, err := x.callOwner(req); !wire.CodeOf(err).IsGone() || !req.WillOpen {
		return resp, err
	}
	// The session seemed to have an owner, but has ended. Only the leader can open it and write in one step.
	req.IsKnownGone = true
	if resp, done, err := x.tryUnownedCall(&req); done {
		return resp, err
	}
	if err := x.openIfMissing(); err != nil {
		return nodecall.Response{}, err
	}
	req.WillOpen = false
	return x.callOwner(req)
}

func (x *exchange) tryUnownedCall(req *nodecall.Request) (resp nodecall.Response, done bool, err error) {
	if kv.IsWrite(req.Method) {
		resp, done, err = x.api.cfg.Sessions.TryUnowned(x.ctx, req)
		x.key = req.Key
	}
	return resp, done, err
}

func (x *exchange) callOwner(req nodecall.Request) (nodecall.Response, error) {
	resp, err := x.api.cfg.Sessions.CallAs(x.ctx, req)
	if x.open && resp.MayHaveRun && wire.CodeOf(err).IsGone() {
		err = wire.Errorf(
			wire.Code_CLIENT_GONE,
			"the session has ended, and it is not known whether the call took effect before that: send calls with an Idempotency-Key",
		)
	}
	return resp, err
}

// sendQuery is sendCall for a query.
func (x *exchange) sendQuery(req nodecall.Request) (nodecall.Response, error) {
	if kv.IsRead(req.Method) {
		if resp, done, err := x.api.cfg.Sessions.TryUnowned(x.ctx, &req); done {
			return resp, err
		}
	}
	return x.api.cfg.Sessions.QueryAs(x.ctx, req)
}

// query runs a read-only method, and sets the header Baton-Last-Push.
func (x *exchange) query(method string, payload []byte) ([]byte, error) {
	resp, err := x.sendQuery(nodecall.Request{Session: x.session, Method: method, Payload: payload, Caller: x.who.external()})
	x.nameOwner(resp)
	if err != nil {
		x.setRetryAfter(err)
		return nil, err
	}
	x.w.Header()["Baton-Last-Push"] = []string{resp.LastPush.String()}
	if u := x.chargeReply(len(resp.Payload)); u.Bytes > 0 {
		err = x.reserve(u)
	}
	if err == nil && len(resp.Payload) > largeReplyBytes {
		err = x.caller.AwaitReply(x.ctx, admission.WorkOfReading(len(resp.Payload)))
	}
	return resp.Payload, err
}

// These headers have the id of the node that responds, and that of the session's owner or, if it needs none, of its
// cell's leader.
const (
	headerNode   = "Baton-Node"
	headerOwner  = "Baton-Owner"
	headerLeader = "Baton-Leader"
)

// nameOwner tells a back end which node owns the session, so that its next request needs no relay. The headers have ids
// and no address, so a response can never direct the back end's token to an address that its operator has not chosen.
func (x *exchange) nameOwner(resp nodecall.Response) {
	switch {
	case x.who.token == nil || resp.Owner == "":
	case resp.IsAsleep:
		x.nameLeader(resp.Owner)
	default:
		x.w.Header()[headerNode] = []string{x.api.cfg.NodeID}
		x.w.Header()[headerOwner] = []string{resp.Owner}
		x.w.Header()[record.CarriesHeader] = valueCalls
	}
}

// nameLeader is like nameOwner for a request that a leader has served.
func (x *exchange) nameLeader(id string) {
	x.w.Header()[headerNode] = []string{x.api.cfg.NodeID}
	x.w.Header()[headerLeader] = []string{id}
}

// setRetryAfter asks the caller to wait if the session's owner has refused the request in an overload. Another node would
// reach the same owner.
func (x *exchange) setRetryAfter(err error) {
	if wire.CodeOf(err) == wire.Code_OVERLOADED {
		x.w.Header().Set("Retry-After", "1")
	}
}

// smallReplyBytes is the size up to which a reply fits the connection's buffers, and so holds no
// memory while a slow client reads it.
const smallReplyBytes = 4 << 10

// chargeReply charges a reply to the caller's rate, and returns the memory that the reply holds.
func (x *exchange) chargeReply(bytes int) admission.Usage {
	x.caller.Charge(admission.WorkOfReading(bytes))
	if bytes <= smallReplyBytes {
		return admission.Usage{}
	}
	return admission.Usage{Bytes: bytes}
}
