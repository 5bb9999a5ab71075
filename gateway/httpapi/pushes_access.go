package httpapi

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/authorize"
)

// recheckRetry is the pause before a stream whose pushes wait asks the authorization hook again.
const recheckRetry = time.Second

// streamAccess keeps an event stream in line with the session's authorization hook. The session's owner does not know of
// the stream, and the stream only gets pushes. So it asks before it sends some, at most once in authorize.RecheckEvery.
type streamAccess struct {
	nextAt       time.Time // until then, pushes need no check
	trustedUntil time.Time // zero unless the hook is failing
}

// isRechecked reports whether the hook has admitted a caller, and can be asked again. A listen token of release 0.7 lacks
// the claims.
func (c *access) isRechecked() bool {
	return c.grant.GetLogin() != nil && (!c.listens || len(c.grant.GetClaimsHash()) > 0)
}

// askHook fails unless the hook lets the stream's user listen.
func (p *pushStream) askHook(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connectTime)
	defer cancel()
	_, err := p.x.api.cfg.Authorizer.Recheck(ctx, p.session, p.who.grant, mayListen)
	return err
}

// checkAtStart asks the hook about the user of a listen token, which may be an hour old.
func (p *pushStream) checkAtStart(ctx context.Context) error {
	p.access.nextAt = time.Now().Add(authorize.RecheckEvery)
	if !p.who.listens || !p.who.isRechecked() {
		return nil
	}
	return p.askHook(ctx)
}

// checkBeforePushes returns when the stream may send pushes, or with the error that ends it.
func (p *pushStream) checkBeforePushes() error {
	a, ctx := &p.access, p.x.r.Context()
	for p.who.isRechecked() && time.Now().After(a.nextAt) {
		err, now := p.askHook(ctx), time.Now()
		if a.trustedUntil.IsZero() {
			a.trustedUntil = now.Add(authorize.FailurePatience)
		}
		switch code := wire.CodeOf(err); {
		case authorize.IsRefusal(err):
			return err
		case err == nil, code == wire.Code_NO_APP, code.IsGone():
			a.nextAt, a.trustedUntil = now.Add(authorize.RecheckEvery), time.Time{}
		case now.After(a.trustedUntil):
			return wire.Errorf(wire.Code_RETRY, "the authorize of the session's type gives no answer: connect again")
		case code != wire.Code_RETRY: // a user can cause RETRY herself, by using up her runs
			a.nextAt = now.Add(authorize.RecheckEvery)
		case !sleep(ctx, recheckRetry):
			return ctx.Err()
		}
		p.x.extendWriteDeadline()
	}
	return nil
}
