package worker

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store/state"
)

// activation is the owner's copy of a session that it serves. It is built from the result of a committed command, and
// advanced only by results that follow it without a gap. Keys and pushes that a partial row leaves out stay in the local
// replica; see replica.go.
type activation struct {
	epoch uint64
	owner *wire.Owner // this worker, with the incarnation that serves the session
	// closeProposed is set before the owner proposes the session's Close, whose result may never arrive.
	closeProposed atomic.Bool

	// Invariant: keys, items, timers, members, windows and outbox are those at change position change; nothing uncommitted is
	// ever in them.
	change uint64
	committed
	allKeys       *allKeys       // nil if the activation was built from a partial row
	recentKeys    *recentChanges // nil unless it was
	recentItems   recentItems
	windows       map[string]*window
	outbox        outbox
	offered       uint64            // the value of outbox.next when pushes were last sent to all listeners
	sent          *wire.ServerFrame // the frame of the last push, shared by all its recipients
	closing       bool              // a handler has closed the session; see close.go
	presence      presence
	records       recentRecords
	history       historyWait
	ttlUS         uint64 // the session's TTL in microseconds; 0 for a shared session
	life          wire.Life
	secretVersion uint64 // as of the last row
	opening       uint64 // differs between sessions of the same id, also where their first epochs are equal
	opener        string // identity of the client that opened the session

	dismissed uint64 // the count of the expulsions whose clients have been dismissed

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

// isFarAheadOfReplica reports whether the activation holds as many changes as it may that its replica lacks.
func (a *activation) isFarAheadOfReplica() bool {
	return a.recentKeys != nil && a.recentKeys.bytes >= recentKeysBytesMax || a.recentItems.isFull()
}

// pushFrame returns the frame that delivers p to a client.
func (a *activation) pushFrame(p *wire.Push) *wire.ServerFrame {
	if a.sent.GetPush().GetSeq() != p.GetSeq() {
		a.sent = &wire.ServerFrame{
			Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: p.GetSeq(), Epoch: a.epoch, Payload: p.GetPayload()}},
		}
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
	tab      string // see wire.TabID
}

// newActivation returns the activation of a row that was committed at position. A partial row must have been completed.
func newActivation(row *wire.SessionRow, position uint64) *activation {
	a := &activation{
		epoch:        row.GetEpoch(),
		owner:        row.GetOwner(),
		life:         row.Life(),
		first:        position,
		opener:       row.GetIdentity(),
		opening:      xxhash.Sum64(row.GetOpenNonce()) + row.GetFirstEpoch(),
		stateVersion: row.GetStateVersion(),
		label:        handler.NewLabel(),
		closing:      row.GetClosing(),
		committed: committed{
			bytes:       int(row.GetStateBytes()),
			timers:      row.GetTimers(),
			members:     row.GetMembers(),
			collections: row.GetCollections(),
			expulsions:  row.GetExpulsions(),
		},
		outbox: outbox{next: row.GetPushNext(), last: row.GetOutbox()},
	}
	if !row.GetShared() {
		a.ttlUS = row.GetTtlUs()
	}
	if row.GetPartial() {
		a.recentKeys = &recentChanges{}
	} else {
		a.allKeys = newAllKeys(row.GetState())
	}
	a.adoptHeader(row, position)
	return a
}

// adoptHeader takes from a row all that an Attach may change. The row is the activation's, or follows it directly.
func (a *activation) adoptHeader(row *wire.SessionRow, position uint64) {
	a.change, a.last, a.secretVersion = row.GetChange(), max(a.last, position), row.GetSecretVersion()
	a.outbox.resize(row.GetOutboxPushes())
	former := a.windows
	a.windows = make(map[string]*window, len(row.GetClients()))
	for _, c := range row.GetClients() {
		win := &window{last: c.GetLast(), ack: c.GetAck(), pushAck: c.GetPushAck(), identity: c.GetIdentity(), tab: c.GetTab()}
		if old := former[string(c.GetClient())]; old != nil && old.last == win.last { // otherwise the log has evicted old
			win.replies = old.replies
		} else {
			win.replies = make(map[uint64]*wire.Reply, len(c.GetReplies()))
			for _, r := range c.GetReplies() {
				win.replies[r.GetReply().GetSeq()] = r.GetReply()
			}
		}
		a.windows[string(c.GetClient())] = win
	}
	a.numbers = make(map[string]uint64, len(row.GetAttachments()))
	for _, at := range row.GetAttachments() {
		a.numbers[string(at.GetClient())] = at.GetNumber()
	}
	a.presence.invalidate()
}

// applyCommand applies a Write, a Cancel or an Ack of this worker, which has taken effect directly after the activation's
// last change.
func (a *activation) applyCommand(cmd *wire.Command, res *wire.Result) {
	switch k := cmd.GetKind().(type) {
	case *wire.Command_Write:
		a.applyWrite(k.Write, res)
	case *wire.Command_Cancel:
		a.cacheReply(k.Cancel.GetClient(), k.Cancel.GetSeq(), k.Cancel.GetAck(), res.GetReply())
	case *wire.Command_Ack:
		a.acknowledge(k.Ack.GetClient(), k.Ack.GetAck(), k.Ack.GetPushAck())
	}
	a.change, a.last, a.bytes = res.GetAfter(), res.GetPosition(), int(res.GetStateBytes())
	a.outbox.resize(res.GetOutboxPushes())
}

func (a *activation) applyWrite(w *wire.Write, res *wire.Result) {
	if a.allKeys != nil {
		a.allKeys.apply(w.GetChanges())
	} else {
		a.recentKeys.addKeys(w.GetChanges(), res.GetPosition())
	}
	if changes := w.ResolvedCollections(); len(changes) > 0 {
		a.collections = state.CollectionsAfter(a.collections, changes)
		a.recentItems.add(changes, res.GetPosition())
	}
	if w.GetTimer() != nil || len(w.GetTimers()) > 0 {
		a.applyTimerChanges(w, res)
	}
	a.applyMemberChanges(w.GetMembers(), res.GetPosition())
	a.closing = a.closing || w.GetClose()
	a.expulsions = a.expulsions.After(w.GetExpel())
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
		a.acknowledge(from.GetInstance(), from.GetAck(), from.GetPushAck())
	}
	a.outbox.add(w)
}

// clientIdentity returns a client's identity, from the application's authorization.
func (a *activation) clientIdentity(client string) string {
	if win := a.windows[client]; win != nil {
		return win.identity
	}
	return ""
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
	win.ackReplies(ack)
}

func (win *window) ackReplies(ack uint64) {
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

// acknowledge records that a client has received the replies below ack, and the pushes up to pushAck.
func (a *activation) acknowledge(client []byte, ack, pushAck uint64) {
	if win := a.windows[string(client)]; win != nil {
		win.ackReplies(ack)
		win.pushAck = max(win.pushAck, min(pushAck, a.outbox.next-1)) // a push that was not sent cannot be acknowledged
	}
}
