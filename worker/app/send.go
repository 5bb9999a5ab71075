package app

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// outgoing is a message of an app's handler to another session.
type outgoing struct {
	To    string          `json:"to"`
	Name  string          `json:"name"`
	Input json.RawMessage `json:"input"`
	Open  *newSession     `json:"open"`
}

// newSession holds the options with which a message opens its receiving session, if that session does not exist.
type newSession struct {
	Shared   bool   `json:"shared"`
	Identity string `json:"identity"`
}

// applyMessages decodes the JSON list of the messages that a handler sends to other sessions, and adds the messages to
// the transaction. A message may call internal methods, so the app's token must cover the receiver's id; otherwise the
// error is PERMISSION_DENIED (P7).
func (c changes) applyMessages(list []byte) error {
	var messages []outgoing
	if err := decodeEffects(list, wire.SendsMax, handler.ErrTooManyMessages, &messages); err != nil {
		return err
	}
	for _, m := range messages {
		if !c.token.Covers(m.To) {
			return wire.Errorf(
				wire.Code_PERMISSION_DENIED,
				"the app cannot send to %q: its token covers only sessions whose ids begin with %q",
				wire.Clip(m.To, labelBytesMax),
				c.token.GetPrefix(),
			)
		}
		if err := c.tx.SendOpening(m.To, m.Name, orNull(m.Input), m.Open.options(c.token)); err != nil {
			return err
		}
	}
	return nil
}

// CheckMessage fails with BAD_PAYLOAD if a message would go to an app, and checkInput would refuse its payload on
// delivery. So the handler that sends such a message fails, in whatever language it is written. A message to one of the
// node's own methods may have any payload.
func (r Router) CheckMessage(to, method string, payload []byte) error {
	m := r.Application.Method(method)
	if m.Kind != 0 && !(yieldsToApps(method, m) && r.mayBeOfApp(to, method)) {
		return nil
	}
	if err := checkInput(payload); err != nil && r.isServedByApps(to) {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "cannot send the message %q to %q: %s", method, to, wire.AsError(err).Message)
	}
	return nil
}

// options converts n to the form that the log stores with the message, or returns nil if n is nil.
func (n *newSession) options(token *wire.APIToken) *wire.MessageOpen {
	if n == nil {
		return nil
	}
	ttlUS := uint64(wire.TTLDefault.Microseconds())
	return &wire.MessageOpen{TtlUs: ttlUS, Shared: n.Shared, Identity: n.Identity, Token: token.GetName()}
}
