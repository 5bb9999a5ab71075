package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// renewalLife is for how long a refusal of new credentials is final. A client that has not
// reached a node for longer may hold expired credentials again.
const renewalLife = 30 * time.Second

// renewal is the state of a request to the application for new credentials.
type renewal struct {
	pending bool          // the application has not returned; no attach is attempted
	refusal *wire.Error   // the refusal that caused the request
	until   time.Duration // a refusal before this time ends the session
}

// renewCredentials handles a node's refusal of the client's credentials. A
// client that was attached before requests new credentials from the
// application, once. Otherwise the session ends with the refusal, and the
// result is false.
func (c *core) renewCredentials(now time.Duration, refusal *wire.Error) bool {
	switch {
	case c.renewal.pending:
	case !c.attached || !c.cfg.renews || now < c.renewal.until:
		c.end(refusal)
		return false
	default:
		c.renewal = renewal{pending: true, refusal: refusal}
		c.act(action{kind: actRenew})
	}
	return true
}

// setCredentials handles the application's result for actRenew, and continues
// the owner lookup.
func (c *core) setCredentials(now time.Duration, credentials []byte, err error) {
	refusal := c.renewal.refusal
	c.renewal = renewal{until: now + renewalLife}
	switch {
	case c.ended != nil:
	case err != nil:
		c.end(&wire.CausedError{Err: wire.Errorf(refusal.Code, "%s; %v", refusal.Message, err), Cause: err})
	default:
		c.cfg.credentials = credentials
		c.dropStandby() // it carries the former credentials
		c.planStandby(now, standbyWithin)
		if r := c.lookup.attempt; r != nil { // so does this stream
			c.failAttempt(now, refusal, 0, true)
		}
		c.stepLookup(now)
	}
}
