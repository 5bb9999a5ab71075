package worker

import (
	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store/state"
)

// activation is the in-memory copy of the row of a session that this worker
// serves. It is built from the result of a committed command, and advanced only
// by results that follow it without a gap.
type activation struct {
	epoch uint64
	owner *wire.Owner // this worker, with the incarnation that serves the session

	// Invariant: state, windows and outbox are the row at change position
	// change; nothing uncommitted is ever in them.
	change uint64
	committed
	queried       *btree.Map[string, []byte] // a copy of state for queries; nil until the first query after a change
	windows       map[string]*window
	outbox        []*wire.Push
	next          uint64            // seq of the next push
	offered       uint64            // the value of next when pushes were last sent to all listeners
	sent          *wire.ServerFrame // the frame of the last push, shared by all its recipients
	closing       bool              // a handler has closed the session; see close.go
	presence      presence
	records       recentRecords
	history       historyWait
	ttlUS         uint64 // the session's TTL in microseconds; 0 for a shared session
	life          wire.Life
	secretVersion uint64 // copied from the row when the activation was built
	opening       uint64 // differs between sessions of the same id, also where their first epochs are equal
	opener        string // identity of the client that opened the session

	stateVersion uint32 // of state
	label        uint64 // of state; see handler.NewLabel

	// numbers holds the attachments in the row: client instance → number.
	numbers map[string]uint64

	first, last uint64 // positions of the first and last command seen committed

	// streamsSince is the earliest epoch since which every change of owner was a
	// move that carried all byte streams. It is at most epoch.
	streamsSince uint64

	guard *crashGuard // nil unless the two previous owners crashed
	since uint64      // the log time at which the session became active in this epoch
}

func (a *activation) isShared() bool { return a.ttlUS == 0 }

// pushFrame returns the frame that delivers p to a client.
func (a *activation) pushFrame(p *wire.Push) *wire.ServerFrame {
	if a.sent.GetPush().GetSeq() != p.GetSeq() {
		a.sent = &wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: p.GetSeq(), Epoch: a.epoch, Payload: p.GetPayload()}}}
	}
	return a.sent
}

// window is one client instance's dedup window.
type window struct {
	last    uint64
	ack     uint64
	pushAck uint64
	replies map[uint64]*wire.Reply
	// identity is the client's identity, from the application's authorization.
	identity string
}

func newActivation(row *wire.SessionRow, position uint64) *activation {
	a := &activation{
		epoch:  row.GetEpoch(),
		opener: row.GetIdentity(), opening: xxhash.Sum64(row.GetOpenNonce()) + row.GetFirstEpoch(),

		stateVersion: row.GetStateVersion(), label: handler.NewLabel(),

		life: row.Life(), secretVersion: row.GetSecretVersion(),
		owner:     row.GetOwner(),
		change:    row.GetChange(),
		committed: committed{state: new(btree.Map[string, []byte]), timers: row.GetTimers(), members: row.GetMembers()},
		windows:   make(map[string]*window, len(row.GetClients())),
		outbox:    row.GetOutbox(),
		next:      row.GetPushNext(),
		numbers:   make(map[string]uint64, len(row.GetAttachments())),
		first:     position,
		last:      position,
	}
	if !row.GetShared() {
		a.ttlUS = row.GetTtlUs()
	}
	for _, c := range row.GetState() {
		a.state.Load(c.GetKey(), c.GetValue())
		a.bytes += len(c.GetKey()) + len(c.GetValue()) + wire.EntryOverheadBytes
	}
	for _, al := range row.GetTimers() {
		a.bytes += state.TimerBytes(al)
	}
	a.closing, a.presence.changed = row.GetClosing(), true
	for _, c := range row.GetClients() {
		win := &window{
			last: c.GetLast(), ack: c.GetAck(), pushAck: c.GetPushAck(), replies: make(map[uint64]*wire.Reply, len(c.GetReplies())),
			identity: c.GetIdentity(),
		}
		for _, r := range c.GetReplies() {
			win.replies[r.GetReply().GetSeq()] = r.GetReply()
		}
		a.windows[string(c.GetClient())] = win
	}
	for _, at := range row.GetAttachments() {
		a.numbers[string(at.GetClient())] = at.GetNumber()
	}
	return a
}

// applyCommand applies a committed Write or Cancel of this worker, whose result followed the
// activation without a gap.
func (a *activation) applyCommand(cmd *wire.Command, res *wire.Result) {
	a.change, a.last = res.GetAfter(), res.GetPosition()
	if c := cmd.GetCancel(); c != nil {
		a.cacheReply(c.GetClient(), c.GetSeq(), c.GetAck(), res.GetReply())
		return
	}
	w := cmd.GetWrite()
	for _, c := range w.GetChanges() {
		a.applyChange(c)
	}
	if w.GetTimer() != nil || len(w.GetTimers()) > 0 {
		a.applyTimerChanges(w, res)
	}
	a.applyMemberChanges(w.GetMembers(), res.GetPosition())
	a.closing = a.closing || w.GetClose()
	a.records.add(w, res.GetPosition())
	if from := w.GetNode(); from != nil {
		client := state.NodeWindowName(from.GetCaller())
		if a.windows[client] == nil {
			a.windows[client] = &window{replies: map[uint64]*wire.Reply{}}
		}
		a.cacheReply([]byte(client), from.GetSeq(), from.GetAck(), w.GetReply())
	}
	if from := w.GetClient(); from != nil {
		a.cacheReply(from.GetInstance(), from.GetSeq(), from.GetAck(), w.GetReply())
		a.ackPushes(from.GetInstance(), from.GetPushAck())
	}
	for _, p := range w.GetPushes() {
		a.outbox = append(a.outbox, &wire.Push{Seq: a.next, Payload: p})
		a.next++
	}
	a.trimOutbox()
}

// trimOutbox drops the oldest pushes beyond the outbox's limits, as the store
// does.
func (a *activation) trimOutbox() {
	kept, bytes := len(a.outbox), 0
	for ; kept > 0 && len(a.outbox)-kept < wire.OutboxMax; kept-- {
		if bytes += len(a.outbox[kept-1].GetPayload()); bytes > wire.OutboxBytesMax {
			break
		}
	}
	a.outbox = a.outbox[kept:]
}

// clientIdentity returns a client's identity, from the application's authorization.
func (a *activation) clientIdentity(client string) string {
	if win := a.windows[client]; win != nil {
		return win.identity
	}
	return ""
}

// stateSnapshot returns an immutable copy of the current state. All queries between
// two writes share it. The session's mutex is held.
func (a *activation) stateSnapshot() *btree.Map[string, []byte] {
	if a.queried == nil {
		a.queried = a.state.Copy()
	}
	return a.queried
}

func (a *activation) applyChange(c *wire.Change) {
	a.queried = nil
	if c.GetDelete() {
		if old, ok := a.state.Delete(c.GetKey()); ok {
			a.bytes -= len(c.GetKey()) + len(old) + wire.EntryOverheadBytes
		}
		return
	}
	old, had := a.state.Set(c.GetKey(), c.GetValue())
	if had {
		a.bytes += len(c.GetValue()) - len(old)
	} else {
		a.bytes += len(c.GetKey()) + len(c.GetValue()) + wire.EntryOverheadBytes
	}
}

// nextPushAfter returns the seq of the next push for a client that has been sent
// all pushes up to sent.
func (a *activation) nextPushAfter(sent uint64) uint64 {
	for _, p := range a.outbox {
		if p.GetSeq() > sent {
			return p.GetSeq()
		}
	}
	return a.next
}

// cacheReply stores the reply to seq in the client's window, and drops the replies
// below ack.
func (a *activation) cacheReply(client []byte, seq, ack uint64, reply *wire.Reply) {
	win := a.windows[string(client)]
	if win == nil {
		return
	}
	win.last = max(win.last, seq)
	win.replies[seq] = reply
	a.ackReplies(win, ack)
}

func (a *activation) ackReplies(win *window, ack uint64) {
	if ack <= win.ack {
		return
	}
	win.ack = ack
	for seq := range win.replies {
		if seq < ack {
			delete(win.replies, seq)
		}
	}
}

// ackPushes records a client's acknowledgement of pushes, and drops the pushes
// that every attached client has received.
func (a *activation) ackPushes(client []byte, pushAck uint64) {
	win := a.windows[string(client)]
	pushAck = min(pushAck, a.next-1) // a push that was not sent cannot be acknowledged
	if win == nil || pushAck <= win.pushAck {
		return
	}
	win.pushAck = pushAck
	low := pushAck
	for id := range a.numbers {
		if other := a.windows[id]; other != nil {
			low = min(low, other.pushAck)
		}
	}
	keep := 0
	for keep < len(a.outbox) && a.outbox[keep].GetSeq() <= low {
		keep++
	}
	a.outbox = a.outbox[keep:]
}
