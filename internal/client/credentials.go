package client

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// renewalLife is for how long a refusal of new credentials is final. A client that has not
// reached a node for longer may hold expired credentials again.
const renewalLife = 30 * time.Second

// A function for credentials that has failed is called again after a pause between these.
const (
	refetchMin = 200 * time.Millisecond
	refetchMax = 5 * time.Second
)

// renewal is the state of a request to the application for new credentials.
type renewal struct {
	pending  bool          // the application has not returned; no attach is attempted
	refusal  *wire.Error   // the refusal that caused the request
	until    time.Duration // a refusal before this time ends the session
	failures int           // of the application's function, for this refusal
}

// renewCredentials handles a node's refusal of the client's credentials. A
// client that was attached before, or whose credentials have expired, requests
// new credentials from the application, once. Otherwise the session ends with
// the refusal, and the result is false.
func (m *sessionMachine) renewCredentials(now time.Duration, refusal *wire.Error) bool {
	mayHelp := m.state.wasAttached() || refusal.Code == wire.Code_TOKEN_EXPIRED
	switch {
	case m.renewal.pending:
	case !mayHelp || !m.cfg.renews || now < m.renewal.until:
		m.end(refusal)
		return false
	default:
		m.renewal = renewal{pending: true, refusal: refusal}
		m.out.add(action{kind: actRenew})
	}
	return true
}

// setCredentials handles the application's result for actRenew, and continues
// the owner lookup. After a failure it asks again, unless the error is itself a
// refusal.
func (m *sessionMachine) setCredentials(now time.Duration, credentials []byte, err error) {
	refusal := m.renewal.refusal
	if m.ended == nil && err != nil && !isFinalForCredentials(err) {
		m.renewal.failures++
		m.out.add(action{kind: actRenew, delay: m.cfg.backoff(m.renewal.failures, refetchMin, refetchMax)})
		return
	}
	m.renewal = renewal{until: now + renewalLife}
	switch {
	case m.ended != nil:
	case err != nil:
		m.end(wire.Errorf(refusal.Code, "%s; %v", refusal.Message, err).WithCause(err))
	default:
		m.cfg.credentials = credentials
		if m.cfg.open != nil {
			m.cfg.open = proto.CloneOf(m.cfg.open) // a stream may still be sending the former
			m.cfg.open.Credentials = credentials
		}
		m.standby.drop() // it carries the former credentials
		m.standby.plan(now)
		if r := m.lookup.attempt; r != nil { // so does this stream
			m.failAttempt(now, refusal, 0, true)
		}
		m.stepLookup(now)
	}
}

// isFinalForCredentials reports whether an error of the application's function ends the session.
func isFinalForCredentials(err error) bool {
	code := wire.CodeOf(err)
	return code.RefusesCredentials() || code == wire.Code_REVOKED || code == wire.Code_BAD_REQUEST
}
