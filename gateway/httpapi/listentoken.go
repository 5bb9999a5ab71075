package httpapi

import (
	"context"
	"encoding/base64"
	"net/http"
	"net/url"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
)

// A listen token lets an EventSource, which cannot send headers, read the pushes of one session.
// It is base64url of the length and the name of the API token that created it (empty for a ticket),
// and a signed grant. The cluster does not store it. It ends at its expiry, with its session, with
// that API token, when the secret is replaced, by a revocation, and when its login is expelled.

// hasSealedClaims stands in a listen token for the hash of its user's claims. The token has the claims themselves, so that
// the authorization hook can be asked again. They are encrypted, because URLs get into logs.
var hasSealedClaims = []byte{1}

// listenSubject returns the value that is signed in place of a client's instance id. It is longer
// than an instance id, so a listen token is never valid as a pass.
func listenSubject(issuer *wire.APIToken) []byte {
	return append([]byte("baton listen token "), issuer.GetHash()...)
}

func (x *exchange) serveListenToken() error {
	options := struct {
		TTL int64 `json:"ttl_s"`
	}{int64(listenLifeDefault.Seconds())}
	if err := decodeOptions(x.body, &options); err != nil {
		return err
	}
	if options.TTL < 1 || options.TTL > int64(listenLifeMax.Seconds()) {
		return wire.Errorf(wire.Code_BAD_REQUEST, "ttl_s is 1 to %.0f", listenLifeMax.Seconds())
	}
	now := x.api.cfg.Wall().UnixMicro()
	g := &wire.Grant{IssuedUs: now, ExpiresUs: now + options.TTL*time.Second.Microseconds(), LockOut: x.who.lockOut.Tag()}
	if page := x.who.grant; page != nil {
		g.Identity, g.IssuedUs, g.Login = page.GetIdentity(), page.GetIssuedUs(), page.GetLogin()
		if g.Login != nil {
			g.Claims, g.ClaimsHash = x.api.cfg.Signer.SealClaims(page.GetClaims()), hasSealedClaims
		}
		if us := page.GetExpiresUs(); us != 0 {
			g.ExpiresUs = min(g.ExpiresUs, us)
		}
	}
	err := x.withSession(func() error {
		return x.api.auth.checkCurrent(x.ctx, x.subject(), func(st replica) error {
			loc := st.Location(x.session)
			g.FirstEpoch, g.SecretVersion = loc.GetFirstEpoch(), loc.GetSecretVersion()
			if s, _ := st.Session(x.session); x.who.token != nil && !s.Shared {
				g.Identity = s.Identity // so that a revocation of the session's user ends the token
			}
			return x.who.checkAccess(st, x.session)
		})
	})
	if err != nil {
		return err
	}
	name := x.who.token.GetName()
	raw := append(append([]byte{byte(len(name))}, name...), x.api.cfg.Signer.SignPass(x.session, listenSubject(x.who.token), g)...)
	token := base64.RawURLEncoding.EncodeToString(raw)
	x.writeJSON(http.StatusOK, struct {
		Token     string `json:"token"`
		URL       string `json:"url"`
		ExpiresIn int64  `json:"expires_in_s"`
	}{token, Prefix + "sessions/" + url.PathEscape(x.session) + "/pushes?token=" + token, max(0, g.ExpiresUs-now) / time.Second.Microseconds()})
	return nil
}

var (
	errBadListenToken = wire.Errorf(
		wire.Code_TOKEN_UNKNOWN,
		"this is not a listen token of the session: create a token with POST …/listen-tokens",
	)
	errListenExpelled = wire.Errorf(
		wire.Code_TOKEN_EXPIRED,
		"the user's access may have changed: connect with a new listen token, and the parameter after",
	)
	errListenExpired = wire.Errorf(
		wire.Code_TOKEN_EXPIRED,
		"the listen token or the credentials have expired: connect with a new token, and the parameter after",
	)
)

// splitListenToken returns the name of a token's issuer and its signed grant.
func splitListenToken(text string) (issuer string, pass []byte, ok bool) {
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(raw) == 0 || int(raw[0]) >= len(raw) {
		return "", nil, false
	}
	end := 1 + int(raw[0])
	return string(raw[1:end]), raw[end:], true
}

// checkListenToken verifies the signature, the expiry and the caller's access.
func (a authenticator) checkListenToken(ctx context.Context, session, text, remote string) (c access, err error) {
	issuer, pass, ok := splitListenToken(text)
	if !ok {
		return c, errBadListenToken
	}
	if issuer != "" {
		err = a.confirm(ctx, subject{}, func(st replica) error {
			if c.issuer = st.APITokenByName(issuer); c.issuer == nil {
				return errBadListenToken
			}
			return nil
		})
	}
	switch c.grant = a.cfg.Signer.ReadPass(pass, session, listenSubject(c.issuer)); {
	case err != nil:
		return c, err
	case c.grant == nil:
		return c, errBadListenToken
	case c.grant.GetExpiresUs() <= a.cfg.Wall().UnixMicro():
		return c, errListenExpired
	case c.grant.GetClaimsHash() != nil:
		if c.grant.Claims, ok = a.cfg.Signer.OpenClaims(c.grant.GetClaims()); !ok {
			return c, errListenExpelled
		}
	}
	c.grant.Address, c.permission, c.listens = admission.Address(remote), mayListen, true
	return c, a.confirm(ctx, subject{session, c.grant.GetIdentity()}, func(st replica) error { return c.checkAccess(st, session) })
}
