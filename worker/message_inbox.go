package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// inbox is the owner's index of the messages that wait for a session. The messages themselves are in the local replica, which
// may still have some that were delivered. The index keeps the owner from reading all held messages for each batch.
type inbox struct {
	pending bool   // the local replica may hold messages that no retry timer holds back
	epoch   uint64 // of the activation for which the other fields hold
	newest  uint64 // the id of the last message that was added to waiting
	waiting []waitingMessage
}

type waitingMessage struct {
	id     uint64
	sender senderLane
}

// senderLane stands for the messages that have one retry timer, and so take effect in order.
type senderLane struct{ name, key string }

func laneOfSender(retry *wire.TimerID) senderLane { return senderLane{retry.GetName(), retry.GetKey()} }

func (in *inbox) remove(id uint64) {
	in.waiting = slices.DeleteFunc(in.waiting, func(m waitingMessage) bool { return m.id == id })
}

// readInbox returns the oldest messages of the wanted senders, up to a limit. It returns none behind the announcement of an
// expiry. s.mu is held.
func (s *session) readInbox(limit int, isWanted func(senderLane) bool) (messages []*wire.Message) {
	in := &s.inbox
	if in.epoch != s.act.epoch {
		*in = inbox{pending: in.pending, epoch: s.act.epoch}
	}
	s.w.cfg.View(func(st *state.Reader) {
		// A replica that lags behind the epoch may hold messages that an earlier owner has delivered.
		if sum, _ := st.Session(s.id); sum.Epoch != s.act.epoch {
			return
		}
		for i := 0; len(messages) < limit && (i < len(in.waiting) || in.readMore(st, s.id)); {
			next := in.waiting[i]
			if isWanted(next.sender) {
				m := st.InboxMessage(s.id, next.id)
				if m == nil {
					in.remove(next.id)
					continue
				}
				messages = append(messages, m)
			}
			if next.sender.name == wire.RetryOfExpiry {
				return
			}
			i++
		}
	})
	return messages
}

// readMore adds further messages to the index, and reports whether there were any.
func (in *inbox) readMore(st *state.Reader, session string) bool {
	messages := st.Inbox(session, in.newest, batchRequestsMax)
	for _, m := range messages {
		in.waiting = append(in.waiting, waitingMessage{m.GetId(), laneOfSender(m.RetryTimer())})
		in.newest = m.GetId()
	}
	return len(messages) > 0
}
