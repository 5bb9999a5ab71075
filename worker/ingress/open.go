package ingress

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// Admission is the result of the node's authorization of a client.
type Admission struct {
	// Grant holds the client's identity and permissions. It is nil for a client without an identity.
	Grant *wire.Grant
	// Token is the API token of a back end, which has no grant.
	Token *wire.APIToken
	// Renew, if set, repeats the authorization. It is called before a client that has waited here for a failover is
	// attached, because the first result may be old by then.
	Renew func() (*wire.Grant, error)
	// Nonce is set if the client presents a single-use token for opening a session. It replaces the client's own nonce,
	// so that the token opens only one session. DeadlineUS is the token's expiry in microseconds, on the clock by which
	// the store judges the deadlines of Open commands.
	Nonce      []byte
	DeadlineUS uint64
	// Issuer is the name of the API token that has issued the client's token for opening a session, or empty.
	Issuer string
	// Keys has the idempotency keys of an HTTP request that opens a session, or is nil.
	Keys *wire.OpenKeys
}

// handleOpen opens a session, and attaches the client here or directs it to the owner. It returns nil if it
// has ended the stream.
func (s *Server) handleOpen(link Link, f *wire.OpenReq, who Admission) (client Client) {
	if err := checkOpen(f); err != nil {
		endWithError(link, err)
		return
	}
	grant := who.Grant
	grant.Requested = wire.Permission_PERMISSION_CLOSE
	if err := CheckMayCall(grant); err != nil {
		endWithError(link, err)
		return
	}
	if s.refuseIfUnavailable(link) {
		return
	}
	if err := s.checkOpener(s.ctx, f.GetSession(), &who); err != nil {
		endWithError(link, err)
		return
	}
	nonce := f.GetNonce()
	if who.Nonce != nil {
		nonce = who.Nonce
	} else if f.GetNearby() && !s.cfg.Router.IsNearby(f.GetSession()) && s.offerOtherID(link, "the id is in another cell: use this one") {
		return
	}
	res, err := s.cfg.Router.Open(s.ctx, &wire.OpenSession{
		Session:    f.GetSession(),
		Nonce:      nonce,
		DeadlineUs: who.DeadlineUS,
		SecretHash: wire.HashSecret(f.GetSecret()),
		TtlUs:      ttlOrDefault(f),
		Shared:     f.GetShared(),
		By:         "client",
		Again:      f.GetAgain(),
		Identity:   grant.GetIdentity(),
		Address:    grant.GetAddress(),
		IssuedUs:   grant.GetIssuedUs(),
		Token:      who.Issuer,
	})
	if err != nil {
		if wire.CodeOf(err) != wire.Code_RETRY || who.Nonce != nil || !s.offerOtherID(link, wire.AsError(err).Message) {
			endWithError(link, err)
		}
		return
	}
	code, row := res.GetCode(), res.GetRow()
	if code == wire.Code_OK && !secretMatches(f.GetSecret(), &wire.Location{SecretHash: row.GetSecretHash()}) {
		code = wire.Code_BAD_SECRET
	}
	if who.Nonce != nil {
		code = openTokenCode(code)
	}
	switch code {
	case wire.Code_OK:
		req := &wire.AttachReq{
			Session:  f.GetSession(),
			Instance: f.GetInstance(),
			Secret:   f.GetSecret(),
			Fresh:    true,
			Guest:    f.GetGuest(),
			Tab:      f.GetTab(),
			Listen:   f.GetListen(),
			Grant:    grant,
		}
		grant.FirstEpoch, grant.SecretVersion = row.GetFirstEpoch(), row.GetSecretVersion()
		if o := row.GetOwner(); o.GetWorker() != s.cfg.ID || o.GetIncarnation() != s.cfg.Incarnation() {
			// The session is in another cell; this node drains; or this is a repeated Open
			// whose first response was lost, and the session has or had an owner.
			return s.handleAttach(link, req)
		}
		here := &wire.Location{Found: true, SecretHash: row.GetSecretHash(), Owner: row.GetOwner(), Epoch: row.GetEpoch(), Valid: true}
		return s.attachLocally(link, req, here)
	case wire.Code_STALE_INCARNATION:
		s.cfg.Sessions.CheckIncarnation()
	}
	endWithError(link, openError(code))
	return
}

// checkOpener asks the type of a session whether a user may open it with a secret of her own. It does not ask about a back end, an
// anonymous client, or the holder of an open token. who may be nil.
func (s *Server) checkOpener(ctx context.Context, session string, who *Admission) error {
	if who == nil || who.Nonce != nil || who.Grant.GetIdentity() == "" {
		return nil
	}
	return s.cfg.Authorizer.CheckOpener(ctx, session, who.Grant)
}

// ttlOrDefault returns the TTL of a new session in microseconds.
func ttlOrDefault(f *wire.OpenReq) uint64 {
	return cmp.Or(f.GetTtlUs(), uint64(wire.TTLDefault/time.Microsecond))
}

// openError returns the client's error for an Open that the log refused.
func openError(code wire.Code) error {
	switch code {
	case wire.Code_STALE_INCARNATION:
		return wire.Errorf(wire.Code_RETRY, "the node that was to own it was fenced: retry")
	case wire.Code_BAD_SECRET:
		return wire.Errorf(code, "the session was opened with another secret")
	case wire.Code_OPEN_TOO_LATE:
		// This node chose the deadline, not the client, so the client may retry.
		return wire.Errorf(wire.Code_RETRY, "the log took too long: retry")
	case wire.Code_SESSION_EXISTS:
		return wire.Errorf(code, "a session of this id is there already: resume it, or choose another id")
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		return wire.Errorf(code, "the session was opened before, and has ended: open another one")
	}
	return wire.Errorf(code, "%s", handler.RefusalMessage(code))
}

// openTokenCode translates the result of an Open for a client that has presented a single-use token. Refusals which
// show that the token was used before become TOKEN_USED, and a missed deadline becomes TOKEN_EXPIRED.
func openTokenCode(code wire.Code) wire.Code {
	switch code {
	case wire.Code_BAD_SECRET, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		return wire.Code_TOKEN_USED
	case wire.Code_OPEN_TOO_LATE:
		return wire.Code_TOKEN_EXPIRED
	}
	return code
}

// offerOtherID answers an Open with RETRY, and suggests a session id that belongs to a nearby cell. A client that
// accepts any id uses the suggestion for its next attempt. It reports false, and leaves the stream open, if the cluster
// has one cell or no such id was found.
func (s *Server) offerOtherID(link Link, message string) bool {
	nonce := s.cfg.Router.NearbyNonce()
	if nonce != nil {
		_ = link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Bye{Bye: &wire.Bye{
			Code: wire.Code_RETRY, Message: message, OtherSession: wire.GeneratedID(nonce), OtherNonce: nonce,
		}}})
	}
	return nonce != nil
}

func checkOpen(f *wire.OpenReq) error {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		return err
	}
	switch {
	case len(f.GetSecret()) != wire.SecretBytes:
		return wire.Errorf(wire.Code_BAD_REQUEST, "a secret has %d bytes", wire.SecretBytes)
	case len(f.GetNonce()) != wire.IDBytes:
		return wire.Errorf(wire.Code_BAD_REQUEST, "a nonce has %d bytes", wire.IDBytes)
	case !wire.IsValidTTL(ttlOrDefault(f)):
		return api.ErrBadTTL
	}
	return nil
}

// Open opens a session without attaching a client. After RETRY or UNAVAILABLE it may be called again with the same
// request. The Admission is the result of authorizing the HTTP client that asks for the session. It is nil if the
// node's own application opens the session.
func (s *Server) Open(ctx context.Context, f *wire.OpenReq, identity string, client *Admission) error {
	if err := checkOpen(f); err != nil {
		return err
	}
	if s.cfg.Incarnation() == 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node is not registered at present")
	}
	if err := s.checkOpener(ctx, f.GetSession(), client); err != nil {
		return err
	}
	open := &wire.OpenSession{
		Session: f.GetSession(), Nonce: f.GetNonce(), SecretHash: wire.HashSecret(f.GetSecret()), TtlUs: ttlOrDefault(f),
		Shared: f.GetShared(), By: wire.OpenedByNode, Identity: identity, Again: f.GetAgain(),
		IssuedUs: s.cfg.Wall().UnixMicro(),
	}
	if client != nil {
		open.Keys = client.Keys
	}
	byToken := client != nil && client.Nonce != nil
	if client != nil && client.Token != nil {
		open.Token = client.Token.GetName()
	} else if client != nil {
		open.By, open.Address, open.IssuedUs = "client", client.Grant.GetAddress(), client.Grant.GetIssuedUs()
	}
	if byToken {
		open.Nonce, open.DeadlineUs, open.Token = client.Nonce, client.DeadlineUS, client.Issuer
	}
	res, err := s.cfg.Router.Open(ctx, open)
	if err != nil {
		return err
	}
	code := res.GetCode()
	if code == wire.Code_OK && !secretMatches(f.GetSecret(), &wire.Location{SecretHash: res.GetRow().GetSecretHash()}) {
		code = wire.Code_SESSION_EXISTS
		if byToken { // an earlier request had the same nonce
			code = wire.Code_BAD_SECRET
		}
	}
	if byToken {
		code = openTokenCode(code)
	}
	if code != wire.Code_OK {
		return openError(code)
	}
	return nil
}

// OpenForLogin opens a session for a user who has no session secret. It succeeds also if the session exists already. It
// implements login.Config.Open.
func (s *Server) OpenForLogin(ctx context.Context, o *wire.OpenSession) error {
	res, err := s.cfg.Router.Open(ctx, o)
	if code := res.GetCode(); err == nil && code != wire.Code_OK && code != wire.Code_SESSION_EXISTS {
		return openError(code)
	}
	return err
}
