package server

import (
	"context"
	"errors"
	"runtime/debug"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

// authorizeTime bounds a call of Config.Authorize.
const authorizeTime = 5 * time.Second

// AuthRequest describes a client that wants to open or to resume a session; see
// Config.Authorize.
type AuthRequest struct {
	// Credentials are the client's own (baton.ClientConfig.Credentials), up to 8 KiB.
	Credentials []byte
	// Remote is the client's address, and Transport what it speaks: baton/1 (QUIC),
	// webtransport or websocket.
	Remote, Transport string
	// Session is the session's id. Resume: it exists, and the client claims to have its
	// secret, which is checked later.
	Session string
	Resume  bool
	// TTL and Shared are the options of a session to be opened. A TTL of 0 is the default.
	TTL    time.Duration
	Shared bool
	// Now is the time by the clocks of most nodes, for credentials that expire.
	Now time.Time
}

// Identity is what Config.Authorize knows of a client. The cluster keeps it with the session:
// see [Tx.Identity].
type Identity struct {
	// Name is, for example, a user's id: up to 256 bytes of UTF-8. Only a client with the
	// same name may resume the session, unless it is shared, or one of the names is empty.
	Name string
}

// Identity returns who opened a session, for hooks like [Mux.OnResume] and [Mux.OnEnd], which
// run without a client.
func (n *Node) Identity(session string) Identity { return Identity{Name: n.worker.Identity(session)} }

func validIdentity(name string) bool {
	return len(name) <= wire.IdentityBytesMax && utf8.ValidString(name)
}

// Anyone is a Config.Authorize that lets every client open sessions.
func Anyone(context.Context, AuthRequest) (Identity, error) { return Identity{}, nil }

// noAuthorize is the Config.Authorize of a node without one.
func noAuthorize(_ context.Context, r AuthRequest) (Identity, error) {
	if r.Resume {
		return Identity{}, nil
	}
	return Identity{}, wire.Errorf(wire.Code_NOT_AUTHORISED, "an open token is needed to open a session here: the back end gets one for you with `baton open-token` or the admin API")
}

// authorize reports whether a stream may begin with first, and refuses it otherwise.
// Clients that come with a token of a move, or were attached before, have proved
// themselves: the log refuses an attachment that is not fresh and not known. It does not know
// listeners, so those come back with credentials that their last node has signed. For a
// relayed stream the node that the client is connected to has asked.
func (n *Node) authorize(st *rpcnet.Stream, first *wire.ClientFrame) (who worker.Admission, ok bool) {
	open, attach := first.GetOpen(), first.GetAttach()
	if st.Relayed() {
		return worker.Admission{Identity: attach.GetIdentity()}, true
	}
	if open == nil && (len(attach.GetToken()) > 0 || !attach.GetFresh() && !attach.GetListen()) {
		return who, true
	}
	if attach.GetListen() && n.isListener(attach) {
		attach.Credentials = nil
		return who, true
	}
	r := AuthRequest{Remote: st.Remote(), Transport: st.ALPN(), Now: n.wall()}
	if open != nil {
		r.Credentials, r.Session, r.Shared = open.GetCredentials(), open.GetSession(), open.GetShared()
		r.TTL = time.Duration(min(open.GetTtlUs(), uint64(wire.TTLMax/time.Microsecond))) * time.Microsecond
		open.Credentials = nil // the frame is kept for as long as the stream
	} else {
		r.Credentials, r.Session, r.Resume = attach.GetCredentials(), attach.GetSession(), true
		attach.Credentials = nil
	}
	who, err := n.admit(st.Context(), r)
	if refusal := (*wire.Error)(nil); errors.As(err, &refusal) {
		st.Bye(refusal.Code, refusal.Message)
	}
	if err == nil && (!r.Resume || who.Identity != "") { // by default all may try a secret
		st.Trust()
	}
	return who, err == nil
}

// isListener reports whether a node has admitted the listener before.
func (n *Node) isListener(a *wire.AttachReq) bool {
	return n.identity.IsListener(a.GetCredentials(), a.GetSession(), a.GetInstance()) ||
		n.keys.ring.Load().IsListener(a.GetCredentials(), a.GetSession(), a.GetInstance())
}

// admit finds out who a client is, and keeps it within the quotas of its address and of
// its identity. All errors are *wire.Error.
func (n *Node) admit(ctx context.Context, r AuthRequest) (who worker.Admission, err error) {
	var ofIdentity, ofAddress *wire.Quota
	n.cluster.FSM().View(func(st *store.Store) { ofIdentity, ofAddress = st.Quotas() })
	address := addressOf(r.Remote)
	if n.opens.exceeds(n.cfg.Clock.Now(), "address "+string(address), ofAddress.GetOpens()) {
		return who, wire.Errorf(wire.Code_QUOTA_EXCEEDED, "too many sessions were opened or resumed from this address within a second: ask again later")
	}
	if pki.IsOpenToken(r.Credentials) {
		who, err = n.redeem(r)
	} else {
		var id Identity
		id, err = n.ask(ctx, r)
		who.Identity = id.Name
	}
	who.Address = address
	if err == nil && who.Identity != "" && n.opens.exceeds(n.cfg.Clock.Now(), "identity "+who.Identity, ofIdentity.GetOpens()) {
		err = wire.Errorf(wire.Code_QUOTA_EXCEEDED, "this user opened or resumed too many sessions within a second: ask again later")
	}
	return who, err
}

// ask calls Config.Authorize. Clients choose what it gets, so its panic is a refusal.
func (n *Node) ask(ctx context.Context, r AuthRequest) (who Identity, err error) {
	ctx, cancel := context.WithTimeout(ctx, authorizeTime)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			n.cfg.Log.Error("Config.Authorize panicked: the client was refused", "panic", p, "session", r.Session, "stack", string(debug.Stack()))
			err = wire.Errorf(wire.Code_NOT_AUTHORISED, "the authorization failed; the node's log has the reason")
		}
	}()
	who, err = n.cfg.Authorize(ctx, r)
	refusal := (*wire.Error)(nil)
	switch {
	case err == nil && !validIdentity(who.Name):
		n.cfg.Log.Error("Config.Authorize returned a name that cannot be used: the client was refused", "session", r.Session, "max_bytes", wire.IdentityBytesMax)
		return who, wire.Errorf(wire.Code_NOT_AUTHORISED, "the authorization failed; the node's log has the reason")
	case err == nil:
		return who, nil
	case errors.As(err, &refusal):
		return who, refusal
	case ctx.Err() != nil:
		return who, wire.Errorf(wire.Code_UNAVAILABLE, "the authorization took too long: ask again")
	}
	return who, wire.Errorf(wire.Code_NOT_AUTHORISED, "%v", err)
}
