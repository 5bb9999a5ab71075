package store

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

func (w *twin) inbox(session string) (list []*wire.Message) {
	for _, m := range w.messages {
		if m.Failure == wire.Code_OK && m.To == session || m.Failure != wire.Code_OK && m.From == session {
			list = append(list, m)
		}
	}
	return list
}

// exchange sends a Write's messages, and removes the message that it delivers.
func (w *twin) exchange(r *wire.SessionRow, c *wire.Write) {
	for _, m := range c.Sends {
		m.Id, m.From, m.FromEpoch = w.epoch(), r.Id, r.FirstEpoch
		m.Cause = xxhash.Sum64(w.cluster.ClusterId) + m.Id
		if w.sessions[m.To] == nil {
			m.Failure, m.FailureText = w.gone(m.To), "the receiver does not exist"
		}
		w.messages = append(w.messages, m)
	}
	if d := c.GetDelivery(); d != nil {
		m := w.inbox(r.Id)[0]
		if w.removeMessage(m, d.Failure, d.FailureText); m.ExpiresUs != 0 && m.ExpiresUs == r.ExpiresUs {
			w.retire(r, wire.Code_SESSION_EXPIRED, "session expired")
		}
	}
}

func (w *twin) isExpiring(r *wire.SessionRow) bool {
	return r.ExpiresUs != 0 && slices.ContainsFunc(w.inbox(r.Id), func(m *wire.Message) bool { return m.ExpiresUs != 0 })
}

func (w *twin) announceExpiry(r *wire.SessionRow) bool {
	if w.isExpiring(r) {
		return false
	}
	r.ExpiresUs = w.cluster.TimeUs + 60_000_000
	id := w.epoch()
	w.messages = append(w.messages, &wire.Message{Id: id, To: r.Id, ExpiresUs: r.ExpiresUs, Cause: xxhash.Sum64(w.cluster.ClusterId) + id})
	return true
}

// removeMessage removes m, and returns it to its sender after its first failure.
func (w *twin) removeMessage(m *wire.Message, failure wire.Code, text string) {
	w.messages = slices.DeleteFunc(w.messages, func(other *wire.Message) bool { return other == m })
	if failure != wire.Code_OK && m.Failure == wire.Code_OK && m.From != "" && w.sessions[m.From].GetFirstEpoch() == m.FromEpoch {
		w.messages = append(w.messages, &wire.Message{
			Id: w.epoch(), From: m.From, FromEpoch: m.FromEpoch, To: m.To, Method: m.Method, Payload: m.Payload, Failure: failure, FailureText: text,
			Traceparent: m.Traceparent, Cause: m.Cause,
		})
	}
}
