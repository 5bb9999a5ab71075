package store

import (
	"encoding/binary"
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

// exchange sends a Write's messages, and removes the message that it delivers. old is the sender before the Write, as which
// it counts while receivers are opened.
func (w *twin) exchange(r, old *wire.SessionRow, c *wire.Write) {
	w.sessions[r.Id] = old
	for _, m := range c.Sends {
		m.From, m.FromEpoch = r.Id, r.FirstEpoch
		if to, named := w.sessions[m.To], m.GetOpen().GetIdentity(); to != nil && named != "" && named != to.Identity && w.isStrict() {
			m.Failure, m.FailureText = wire.Code_SESSION_EXISTS, otherOpenerText
		} else if to == nil && m.Open != nil {
			if m.Failure = w.openFor(r, m); m.Failure != wire.Code_OK {
				m.FailureText = notOpenedText
			}
		} else if w.sessions[m.To] == nil {
			m.Failure, m.FailureText = w.gone(m.To), "the receiver does not exist"
		}
		m.Id, m.Open = w.epoch(), nil
		m.Cause = xxhash.Sum64(w.cluster.ClusterId) + m.Id
		w.messages = append(w.messages, m)
	}
	w.sessions[r.Id] = r
	if d := c.GetDelivery(); d != nil {
		m := w.inboxMessage(r.Id, d.Id)
		if d.Stays {
			return
		}
		w.removeMessage(m, d.Failure, d.FailureText)
		r.IsExpiring = false
		if m.ExpiresUs != 0 && !twinInUse(r) {
			w.retire(r, wire.Code_SESSION_EXPIRED, "session expired")
		}
	}
}

// openFor opens the receiver of a message.
func (w *twin) openFor(sender *wire.SessionRow, m *wire.Message) wire.Code {
	o, log := m.Open, xxhash.Sum64(w.cluster.ClusterId)
	size := 2048 + len(m.To) + len(o.Identity)
	w.account()
	switch {
	case w.lacksSpace(uint64(size + len(m.Payload) + 1024)):
		return wire.Code_BUDGET_EXCEEDED
	case w.overQuota(o.Identity, nil, o.Token, 1, size, true):
		return wire.Code_QUOTA_EXCEEDED
	}
	epoch := w.epoch()
	w.sessions[m.To] = &wire.SessionRow{
		Id:           m.To,
		SecretHash:   make([]byte, 32),
		TtlUs:        o.TtlUs,
		Shared:       o.Shared,
		Identity:     o.Identity,
		Token:        o.Token,
		OpenNonce:    binary.BigEndian.AppendUint64(senderDigest(m), log),
		ExpiresUs:    w.cluster.TimeUs + o.TtlUs,
		PushNext:     1,
		Change:       w.cluster.Position,
		Owner:        &wire.Owner{},
		Epoch:        epoch,
		FirstEpoch:   epoch,
		Recovery:     uint32(log),
		StateVersion: sender.StateVersion,
	}
	return wire.Code_OK
}

func (w *twin) inboxMessage(session string, id uint64) *wire.Message {
	for _, m := range w.inbox(session) {
		if m.Id == id {
			return m
		}
	}
	return nil
}

func (w *twin) resolveDeadLetter(c *wire.ResolveDeadLetter) *wire.Result {
	if c.Cause == 0 {
		return code(wire.Code_BAD_REQUEST)
	}
	i := slices.IndexFunc(w.deadLetters, func(m *wire.Message) bool { return m.Cause == c.Cause })
	if i < 0 {
		return &wire.Result{Duplicate: true}
	}
	if !c.Discard {
		m := w.deadLetters[i]
		if m.TaskKey != "" {
			return code(wire.Code_BAD_REQUEST)
		}
		if w.sessions[m.To] == nil {
			return code(w.gone(m.To))
		}
		m.Id, m.Failure, m.FailureText = w.epoch(), wire.Code_OK, ""
		w.messages = append(w.messages, m)
	}
	w.deadLetters = slices.Delete(w.deadLetters, i, i+1)
	return &wire.Result{}
}

func (w *twin) announceExpiry(r *wire.SessionRow) {
	id := w.epoch()
	w.messages = append(w.messages, &wire.Message{Id: id, To: r.Id, ExpiresUs: r.ExpiresUs, Cause: xxhash.Sum64(w.cluster.ClusterId) + id})
	r.IsExpiring, r.ExpiresUs = true, 0
}

// removeMessage removes m, and returns it to its sender after its first failure.
func (w *twin) removeMessage(m *wire.Message, failure wire.Code, text string) {
	w.messages = slices.DeleteFunc(w.messages, func(other *wire.Message) bool { return other == m })
	if failure != wire.Code_OK && m.Failure == wire.Code_OK && m.From != "" && w.sessions[m.From].GetFirstEpoch() == m.FromEpoch {
		w.messages = append(w.messages, &wire.Message{
			Id:          w.epoch(),
			From:        m.From,
			FromEpoch:   m.FromEpoch,
			To:          m.To,
			Method:      m.Method,
			Payload:     m.Payload,
			Failure:     failure,
			FailureText: text,
			Traceparent: m.Traceparent,
			Cause:       m.Cause,
		})
	} else if failure != wire.Code_OK && m.From != "" && twinCharge(w.deadLetters) <= w.cluster.DiskBudget/16 {
		w.deadLetters = append(w.deadLetters, m)
	}
}

func (w *twin) isStrict() bool { return w.cluster.FeatureLevel >= 7 }

func (w *twin) listBegunTasks(r *wire.SessionRow, why wire.Code) {
	for _, t := range r.Timers {
		if !w.isStrict() || !t.Id.IsTask() || t.Attempt == nil && t.GetState().GetAttempts() == 0 {
			continue
		}
		id := w.epoch()
		if twinCharge(w.deadLetters) <= w.cluster.DiskBudget/16 {
			w.deadLetters = append(w.deadLetters, &wire.Message{
				Id: id, From: r.Id, FromEpoch: r.FirstEpoch, To: r.Id, Method: t.Id.Name, Failure: why,
				User:    wire.UserKey(r.Identity).Encode(),
				Cause:   xxhash.Sum64(w.cluster.ClusterId) + id,
				TaskKey: wire.IdempotencyKey(r.Id, wire.ClientOfTask(t.Id), t.GetState().GetCause()),
			})
		}
	}
}

func twinCharge(messages []*wire.Message) (bytes uint64) {
	for _, m := range messages {
		bytes += uint64(len(m.Payload) + 1024)
	}
	return bytes
}
