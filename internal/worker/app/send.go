package app

import (
	"encoding/json"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// outgoing is a message of an app's handler to another session.
type outgoing struct {
	To    string          `json:"to"`
	Name  string          `json:"name"`
	Input json.RawMessage `json:"input"`
	Open  *newSession     `json:"open"`
}

// newSession describes the session that a message opens.
type newSession struct {
	TTL      any    `json:"ttl_s"` // a number, "never", or nil
	Shared   bool   `json:"shared"`
	Identity string `json:"identity"`
}

// applyMessages sends messages. They may call internal methods, so their receivers must be covered by the app's token (P7).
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

// options returns nil for nil. The TTL is 0, which is invalid, unless n has a valid one.
func (n *newSession) options(token *wire.APIToken) *wire.MessageOpen {
	if n == nil {
		return nil
	}
	var ttl time.Duration
	seconds, _ := n.TTL.(float64)
	switch {
	case n.TTL == nil:
		ttl = wire.TTLDefault
	case n.TTL == "never":
		ttl = wire.TTLNever
	default:
		ttl = milliseconds(seconds * 1000)
	}
	return &wire.MessageOpen{TtlUs: uint64(ttl.Microseconds()), Shared: n.Shared, Identity: n.Identity, Token: token.GetName()}
}
