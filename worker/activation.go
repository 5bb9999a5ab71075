package worker

import (
	"cmp"
	"maps"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/push"
	"github.com/baton-cluster/baton/worker/internal/streams"
)

// activation is the owner's copy in memory of a session that it serves. It is built from the result of a committed
// command, or from a replica that is up to date for the session (local_claim.go). It advances only with the results of
// the commands that follow without a gap. For a large session it does not hold the keys and earlier pushes, which are
// read from the local replica; see replica.go. The session's mutex guards it. Only this file advances it, or decides
// that it is stale.
type activation struct {
	epoch uint64
	owner *wire.Owner // this worker, with the incarnation that serves the session
	// closeProposed is set before the owner proposes to close the session. From then on the session may have ended,
	// even if the result never arrives.
	closeProposed atomic.Bool

	// change is the log position of the last command that changed the session. The activation holds exactly the state
	// after that command, and never anything uncommitted.
	change uint64
	committed
	allKeys       *allKeys       // all keys of a small session; nil for a large one
	recentKeys    *recentChanges // a large session's changes that the replica may lack; nil for a small one
	recentItems   recentItems
	windows       map[string]*window // the deduplication windows, by client instance or calling node
	outbox        push.Outbox
	offered       uint64 // the seq of the next push when pushes were last sent to all listeners
	closing       bool   // a handler has closed the session; see close.go
	presence      presence
	records       recentRecords
	history       historyWait
	rules         typeRules
	renewAtUS     uint64 // the log time at which listeners may need a restart of the TTL
	shared        bool   // several clients may be attached at once
	life          wire.Life
	secretVersion uint64 // counts the replacements of the session's secret, as of the last rebuild
	opening       uint64 // a hash that tells this session from earlier and later ones with the same id
	opener        string // identity of the client that opened the session

	// dismissed is the value of expulsions.Count when the streams of expelled users were last ended. A higher count
	// means that a handler has revoked another user's access since.
	dismissed uint64

	stateVersion uint32 // the version of the application's format in which the state is stored
	label        uint64 // a random name of the present state, under which apps cache it

	// numbers holds the number of each attachment that the log records, by client instance.
	numbers map[string]uint64

	// first and last are the log positions of the first and the last command that this worker has seen committed for
	// the session in this epoch.
	first, last uint64

	guard *crashGuard // nil unless the two previous owners crashed
	since uint64      // the log time at which the session became active in this epoch
}

func (a *activation) isShared() bool { return a.shared }

// clientTTLUS returns how long a session outlives its client, in microseconds. It returns 0 for a shared session, which
// other clients may keep alive.
func (a *activation) clientTTLUS() uint64 {
	if a.shared {
		return 0
	}
	return a.attributes.TTLUS
}

// isFarAheadOfReplica reports whether the committed changes that the activation keeps in memory, because the local
// replica has not applied them yet, have reached their limit. No handler may write until the replica catches up.
func (a *activation) isFarAheadOfReplica() bool {
	return a.recentKeys != nil && a.recentKeys.bytes >= recentKeysBytesMax || a.recentItems.isFull()
}

// window is the activation's copy of a deduplication window: that of one client instance, or of one calling node.
type window struct {
	last    uint64 // seq of the last request that has taken effect
	ack     uint64 // the replies below this seq are acknowledged and dropped
	pushAck uint64 // seq of the last push that the client has acknowledged in the log
	replies map[uint64]*wire.Reply
	// identity is the client's identity, from the application's authorization.
	identity string
	tab      string // names the browser tab or client handle; see wire.TabID
}

// newActivation builds an activation from a session's record in the replicated state, and from the log position of the
// command that returned the record. If the record has only the header of a large session, the caller must have added
// the timers, members and replies, as completeRow does.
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
		shared:       row.GetShared(),
		committed: committed{
			bytes:       int(row.GetStateBytes()),
			timers:      row.GetTimers(),
			members:     row.GetMembers(),
			collections: row.GetCollections(),
			expulsions:  row.GetExpulsions(),
			isNew:       row.GetIsNew(),
			attributes:  wire.AttributesOf(row),
		},
		outbox: push.NewOutbox(row),
	}
	if row.GetPartial() {
		a.recentKeys = &recentChanges{}
	} else {
		a.allKeys = newAllKeys(row.GetState())
	}
	a.adoptHeader(row, position)
	return a
}

// adoptHeader copies from a session's record everything that an Attach can change: attachments, deduplication windows
// and the size of the outbox. It keeps keys and timers. So the record must be the one from which the activation was
// built, or come from the command that directly follows the activation's last change.
func (a *activation) adoptHeader(row *wire.SessionRow, position uint64) {
	a.change, a.last, a.secretVersion = row.GetChange(), max(a.last, position), row.GetSecretVersion()
	a.outbox.Resize(row.GetOutboxPushes())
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

// isFollowedBy reports whether the activation was up to date just before the command that produced the result. If the
// result has a row, only its header can then differ from the activation. s.mu is held.
func (s *session) isFollowedBy(res *wire.Result) bool {
	if s.act == nil || s.stale || s.act.change != res.GetBefore() {
		return false
	}
	return res.Row == nil || res.Row.GetEpoch() == s.act.epoch
}

// applyResult advances the activation by this worker's Write, Cancel, Ack or Detach, and reports whether it has done so.
// If the result shows a change that the activation has missed, the activation becomes stale. If it shows that the epoch
// is over, the activation ends. A result with a row, as of an Attach, goes to rebuildActivation instead. s.mu is held.
func (s *session) applyResult(cmd *wire.Command, res *wire.Result) bool {
	switch code := res.GetCode(); {
	case s.act == nil:
	case endsOwnership(code):
		s.deactivateAfterRefusal(code)
	case code != wire.Code_OK:
		s.stale = s.stale || res.GetBefore() != 0 && !s.isFollowedBy(res)
	case !s.isFollowedBy(res),
		res.GetDigest() != cmd.GetWrite().GetDigest(),
		res.GetDuplicate() && cmd.GetAck() == nil && cmd.GetDetach() == nil:
		s.stale = true
		s.act.noteOwnership(res) // so that unfreeze takes no Claim from before this command
	case !res.GetDuplicate(): // an Ack or a Detach is a duplicate if it had nothing to do
		s.advanceActivation(cmd, res)
		return true
	}
	return false
}

func (s *session) advanceActivation(cmd *wire.Command, res *wire.Result) {
	a := s.act
	a.change, a.last = res.GetAfter(), res.GetPosition()
	switch k := cmd.GetKind().(type) {
	case *wire.Command_Write:
		a.applyWrite(k.Write, res)
		s.noteChange()
	case *wire.Command_Cancel:
		a.cacheReply(k.Cancel.GetClient(), k.Cancel.GetSeq(), k.Cancel.GetAck(), res.GetReply())
	case *wire.Command_Ack:
		a.acknowledge(k.Ack.GetClient(), k.Ack.GetAck(), k.Ack.GetPushAck())
	case *wire.Command_Detach:
		a.applyDetach(k.Detach)
		s.noteChange()
		return // its result has no sizes
	}
	a.bytes = int(res.GetStateBytes())
	s.warnOfLargeState()
	a.outbox.Resize(res.GetOutboxPushes())
}

// noteOwnership records that the log has accepted a command of this owner.
func (a *activation) noteOwnership(res *wire.Result) { a.last = max(a.last, res.GetPosition()) }

// handleReplicaAhead is called if the local replica has a later state although no command is in flight. s.mu is held.
func (s *session) handleReplicaAhead() { s.stale = true }

// handleUnusableRow is called if a result's row cannot become the activation, because of a freeze. s.mu is held.
func (s *session) handleUnusableRow() { s.stale = s.act != nil }

// markStaleIfReplicaIsAhead marks the activation for a rebuild if the local replica has a later state of the session.
// It must be called only while no command is in flight, because the replica may otherwise just be faster than the
// result. s.mu is held.
func (s *session) markStaleIfReplicaIsAhead() {
	if s.act != nil {
		c, ok := s.readContents(true)
		c.close()
		s.stale = s.stale || !ok
	}
}

// rebuildActivation creates or updates the activation from the session state in a command's result, and ends the
// streams of clients that are no longer attached. If needsReplica is true for the result, the caller must have passed
// it through completeRow. s.mu is held.
func (s *session) rebuildActivation(res *wire.Result) {
	if s.isFollowedBy(res) {
		s.act.adoptHeader(res.GetRow(), res.GetPosition())
	} else {
		s.replaceActivation(res)
	}
	s.omitAbsentClients()
	s.noteChange()
	for client, q := range s.queues {
		if s.act.numbers[client] != q.att.number {
			s.disconnectDisplacedClient(client, q)
		}
	}
}

func (s *session) replaceActivation(res *wire.Result) {
	first := res.GetPosition()
	act := newActivation(res.GetRow(), res.GetPosition())
	act.guard, act.since = s.guardFor(res.GetRow()), s.w.cfg.LogTime()
	if s.act != nil && s.act.epoch == act.epoch {
		first, act.since = s.act.first, s.act.since
		act.presence.missing, act.presence.callers = s.act.presence.missing, s.act.presence.callers
	} else {
		s.dismissListeners()
		s.closeRoom(wire.Code_MOVED)
		s.recordServedInterval()
	}
	act.records.base = baseIndex(res)
	act.recentItems.base = baseIndex(res)
	act.first = first
	act.label = cmp.Or(s.w.idleLabels.take(res), act.label)
	s.act, s.stale = act, false
	s.settleRoom()
}

// omitAbsentClients hides from the activation the clients that were attached before a failover and have not reconnected
// yet. Handlers and moves then treat them as absent, although the log keeps their attachments. It does nothing once the
// wait for those clients is over. s.mu is held.
func (s *session) omitAbsentClients() {
	if s.w.disconnected.areAwaited(s.act.epoch) {
		maps.DeleteFunc(s.act.numbers, func(client string, n uint64) bool { return wire.IsInherited(n) && s.queues[client] == nil })
	}
}

// deactivate ends the activation and all its streams. s.mu is held.
func (s *session) deactivate(code wire.Code, message string) {
	s.closeRoom(code)
	s.disconnectAllClients(code, message)
	s.recordServedInterval()
	if s.w.SessionsWithWaitingTasks() > 0 {
		s.w.taskQueue.noteOtherWork(s.id, s.otherWorkUS())
	}
	s.act, s.stale, s.held = nil, false, nil
	s.wakeup.stop()
	s.memory.releaseHolding()
	s.retries, s.sweeps, s.upgrade = nil, nil, upgrade{}
	s.inbox.pending = false
	s.streams = streams.Table{}
	s.refuseNodeCalls()
	if s.running != nil {
		s.running.recordCutOff(code)
		for _, r := range s.running.reqs {
			r.caller.abandon(errNotServed)
		}
	}
	s.removeIfIdle()
}

func (a *activation) applyDetach(d *wire.Detach) {
	for client, number := range a.numbers {
		if number == d.GetNumber() {
			delete(a.numbers, client)
			if d.GetForget() {
				delete(a.windows, client)
			}
		}
	}
	a.presence.invalidate()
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
		a.presence.changed = a.presence.changed || a.presence.isHeldByStream
	}
	a.applyMemberChanges(w.GetMembers(), res.GetPosition())
	a.closing = a.closing || w.GetClose()
	a.isNew = a.isNew && !w.GetHook().GetCreate()
	a.attributes = a.attributes.After(w)
	a.expulsions = a.expulsions.After(w.GetExpel())
	a.noteExpelled(w.GetExpel())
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
	a.outbox.Add(w)
}

// clientIdentity returns a client's identity, from the application's authorization.
func (a *activation) clientIdentity(client string) string {
	if win := a.windows[client]; win != nil {
		return win.identity
	}
	return ""
}

// cacheReply stores a reply in a client's deduplication window, and drops the replies that the client has acknowledged.
// It does nothing if the client has no window.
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

// acknowledge records a committed acknowledgement in a client's deduplication window. The client has all replies below
// the first number, and all pushes up to the second.
func (a *activation) acknowledge(client []byte, ack, pushAck uint64) {
	if win := a.windows[string(client)]; win != nil {
		win.ackReplies(ack)
		win.pushAck = max(win.pushAck, min(pushAck, a.outbox.Last())) // a push that was not sent cannot be acknowledged
	}
}
