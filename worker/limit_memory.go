package worker

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/store/state"
)

// Each activation counts in Config.Memory (P9): in equal parts for the streams of its clients, or else in a holding of its
// own. "Memory" in DESIGN.md has the rules.

const (
	// These are estimates of the memory of an empty activation, of each decoded timer, member or deduplication window
	// beside its data, and of the actor's stack.
	activationBytes = 4 << 10
	decodedBytes    = 256
	actorBytes      = 12 << 10
	// activationBytesMax bounds what one activation counts, so that the largest session fits into the smallest pool.
	activationBytesMax = 12 << 20
	// measureAfterBytes is how much a session writes between two measurements. Each batch adds batchOverheadBytes, so
	// that deletions are noticed too.
	measureAfterBytes  = 16 << 10
	batchOverheadBytes = 256
)

var errNoMemory = &wire.Error{
	Code:       wire.Code_OVERLOADED,
	Message:    "the node has no memory for another active session, so this attempt has not run: retry after a pause",
	RetryAfter: alarmsEvery,
}

// footprint is what a session counts in Config.Memory. The session's mutex guards it.
type footprint struct {
	unmeasured int // the bytes written since the last measurement

	// With clients: the equal part of each when the parts were last set, and the sum of attachment.sessionBytes.
	part, ofClients int

	// Without clients:
	user    wire.CallerKey // who has woken the session, or was its last client; if zero, its opener pays
	holding *connlimit.Holding
	held    int  // the size of holding
	isOver  bool // the holding was refused or evicted, so the activation must end
}

// invalidate makes the next call of countMemory measure the activation.
func (f *footprint) invalidate() { f.unmeasured = measureAfterBytes }

// releaseHolding gives back what the session holds while it has no clients.
func (f *footprint) releaseHolding() {
	f.holding.Release()
	f.holding = nil
	f.isOver = false
}

// charge sets the part of the activation that counts for a client's stream.
func (f *footprint) charge(att *attachment, bytes int) {
	if added := bytes - att.sessionBytes; added != 0 {
		att.link.CountMemory(added)
		att.sessionBytes = bytes
		f.ofClients += added
	}
}

// weigh returns what an activation with so many bytes of data counts. The data counts twice, because handlers decode it,
// and apps get a copy.
func weigh(dataBytes int) int { return min(activationBytes+2*dataBytes, activationBytesMax) }

// weighAlone is weigh for a session without clients. It adds the work for which the session is active. s.mu is held.
func (s *session) weighAlone(dataBytes int) int {
	if s.inbox.pending {
		s.w.cfg.View(func(st *state.Reader) { dataBytes += st.WaitingQueues("", s.id).OfAll.Bytes })
	}
	return actorBytes + weigh(dataBytes)
}

// dataBytes returns the size of what the activation holds, and of the keys that its handlers read from the replica.
func (a *activation) dataBytes() int {
	bytes := a.bytes + a.outbox.Bytes() + a.recentItems.bytes() + (len(a.timers)+len(a.members))*decodedBytes
	for _, win := range a.windows {
		bytes += decodedBytes
		for _, reply := range win.replies {
			bytes += replySize(reply)
		}
	}
	for _, record := range a.records.list {
		bytes += replySize(record.reply)
	}
	return bytes
}

// reserveMemory reports whether the session may be active for work that has no client. The user is zero if it is not known
// yet. s.mu is held.
func (s *session) reserveMemory(sum state.Summary, user wire.CallerKey) bool {
	f := &s.memory
	isReserved := f.holding != nil && !f.isOver
	if s.w.cfg.Memory == nil || len(s.queues) > 0 || isReserved {
		return true
	}
	f.user = user
	data := int(sum.Bytes-sum.ItemBytes) - wire.SessionBytesFixed + sum.Timers*decodedBytes
	return s.holdMemory(cmp.Or(sum.Sponsor, sum.Identity), s.weighAlone(data))
}

// admitsNodeRequest reports whether there is memory for a request from a node. Only users are refused: back ends, tasks and
// operators have limits of their own, and a call that was sent before was admitted then. s.mu is held.
func (s *session) admitsNodeRequest(sum state.Summary, r *request) bool {
	user := r.user()
	return user.IsZero() || r.resent || s.reserveMemory(sum, user)
}

// holdMemory gives the session a new holding, and reports whether there was space. s.mu is held.
func (s *session) holdMemory(opener string, bytes int) bool {
	f := &s.memory
	var h *connlimit.Holding
	h = s.w.cfg.Memory.AddSession(cmp.Or(f.user, wire.UserKey(opener)), bytes, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if f.holding == h {
			f.isOver = true
			s.wakeActor()
		}
	})
	if h == nil {
		return false
	}
	f.releaseHolding()
	f.holding = h
	f.held = bytes
	return true
}

// countBatch accounts for a batch that has its results. The first work that names a user shows who has woken the session.
// s.mu is held.
func (s *session) countBatch(b *batch) {
	f := &s.memory
	f.unmeasured += b.bytes + batchOverheadBytes
	if f.holding != nil && f.user.IsZero() {
		f.user = b.userOf(b.reqs[0])
		if !f.user.IsZero() && f.user != wire.UserKey(b.act.opener) {
			f.releaseHolding()
			f.invalidate()
		}
	}
	s.countMemory()
}

// countMemory measures the activation if it may have changed noticeably, and updates Config.Memory. s.mu is held.
func (s *session) countMemory() {
	f := &s.memory
	if f.unmeasured < measureAfterBytes || s.w.cfg.Memory == nil || s.act == nil || s.running != nil {
		return
	}
	f.unmeasured = 0
	data := s.act.dataBytes()
	switch {
	case len(s.queues) > 0:
		f.releaseHolding()
		s.chargeClients(weigh(data) / len(s.queues))
	case f.holding == nil:
		f.isOver = !s.holdMemory(s.act.opener, s.weighAlone(data))
	default:
		bytes := s.weighAlone(data)
		f.holding.Grow(bytes - f.held)
		f.held = bytes
	}
}

// chargeClients counts a part of the activation for each client. It tolerates an error of an eighth, so that thousands of
// listeners are not visited whenever one comes or goes. s.mu is held.
func (s *session) chargeClients(part int) {
	f := &s.memory
	isNear := func(got, want int) bool { return max(got-want, want-got) <= want/8 }
	if isNear(f.part, part) && isNear(f.ofClients, part*len(s.queues)) {
		return
	}
	f.part = part
	for q := range s.clients() {
		f.charge(q.att, part)
	}
}

// mustFreeMemory reports whether the activation must end now, although it may have work. That work is in the replicated
// state, and wakes the session again. Calls are answered first, and an app saves its memory. s.mu is held.
func (s *session) mustFreeMemory() bool {
	return s.memory.isOver && len(s.queues)+len(s.act.numbers)+len(s.calls) == 0 && !s.isHosted()
}
