package store

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetCancel, applyCancel, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetAck, applyAck, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
}

// A call is a Write that has a caller: a client or a node. Each caller has a window, with its own share of the session's
// replies. A caller that does not acknowledge its replies delays only its own calls (P9).

// cancelsMax bounds a client's cached replies for Cancel. It exceeds wire.RepliesMax, so that a Cancel can unblock later
// requests even when a Write would not fit.
const cancelsMax = 4 * wire.RepliesMax

// findAttached returns the window of an attached client (S7). Otherwise it returns nil and sets res.Code.
func findAttached(s *state.Session, instance []byte, res *wire.Result) *state.Window {
	if s.IsAttached(string(instance)) {
		return s.Window(string(instance))
	}
	res.Code = wire.Code_NOT_ATTACHED
	if s.IsExclusive(cmp.Or(s.Window(string(instance)), &state.Window{})) && s.HasAttachedReceiver() {
		res.Code = wire.Code_DISPLACED
	}
	return nil
}

// resolveDuplicate enforces exactly-once (P3). If seq already has an outcome, or is 0, it fills in res and returns true.
// It runs before the command's content is checked, so that a retry gets the original reply even if its content differs.
func resolveDuplicate(tx *state.Tx, s *state.Session, w *state.Window, seq uint64, res *wire.Result) bool {
	switch p := tx.Reply(s, w, seq); {
	case seq == 0:
		res.Code = wire.Code_BAD_REQUEST
	case p != nil:
		res.Duplicate, res.Digest, res.Reply = true, p.Digest, p.Proto()
	case seq < w.Ack:
		res.Code = wire.Code_REPLY_GONE
	default:
		return false
	}
	return true
}

// refuseIfOutOfOrder sets res.Code and returns true unless seq is new and prev is the client's last applied seq.
func refuseIfOutOfOrder(w *state.Window, seq, prev uint64, res *wire.Result) bool {
	switch {
	case seq <= w.Last:
		res.Code = wire.Code_REPLY_GONE
	case prev != w.Last:
		res.Code = wire.Code_SEQ_MISMATCH
	}
	return res.Code != wire.Code_OK
}

// resolveKey enforces I1. If a Write with the key k must have no effect, it fills in res and returns true. k may be nil.
func resolveKey(tx *state.Tx, s *state.Session, k *wire.KeyedCall, res *wire.Result) bool {
	if k == nil {
		return false
	}
	res.Reply, res.Code = tx.LookUpKey(s.ID, s.FirstEpoch, k)
	res.Duplicate = res.Reply != nil
	return res.Duplicate || res.Code != wire.Code_OK
}

// applyClientWrite applies a client's request, at most once and after its predecessor.
func applyClientWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	from := c.GetClient()
	w := findAttached(s, from.GetInstance(), res)
	if w == nil || resolveDuplicate(tx, s, w, from.GetSeq(), res) || refuseIfOutOfOrder(w, from.GetSeq(), from.GetPrev(), res) {
		return
	}
	applyCall(tx, s, c, call{w, from.GetSeq(), from.GetAck(), min(from.GetPushAck(), s.Pushes.Last)}, res)
}

// applyNodeWrite applies a node's call, at most once.
func applyNodeWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	from := c.GetNode()
	name := state.NodeWindowName(from.GetCaller())
	w := s.Window(name)
	if w == nil {
		w = &state.Window{Client: name}
	}
	switch caller := state.OwnerOf(from.GetCaller()); {
	case tx.IsExpiryAnnounced(s):
		res.Code = wire.Code_SESSION_EXPIRED
	case !tx.IsValidCaller(caller):
		res.Code = wire.Code_CLIENT_GONE
		if tx.MayBecomeValidCaller(caller) {
			res.Code = wire.Code_RETRY
		}
	case resolveDuplicate(tx, s, w, from.GetSeq(), res):
	case resolveKey(tx, s, from.GetRecord(), res):
	case from.GetReport() != nil && !tx.IsCurrentAttempt(s.ID, from.GetReport()):
		res.Code = wire.Code_TASK_SUPERSEDED
	default:
		applyCall(tx, s, c, call{window: w, seq: from.GetSeq(), ack: from.GetAck()}, res)
	}
}

// call is what the Writes of clients and nodes have in common.
type call struct {
	window            *state.Window // of the caller; it is not in the session before a node's first call
	seq, ack, pushAck uint64
}

// applyCall applies a Write that has a caller, and records its reply.
func applyCall(tx *state.Tx, s *state.Session, c *wire.Write, from call, res *wire.Result) {
	if from.ack > from.seq || c.GetReply() == nil {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	client := from.window.Client
	reply := &state.Reply{
		Client:  client,
		Seq:     from.seq,
		Code:    c.Reply.Code,
		Message: c.Reply.Message,
		Payload: c.Reply.Payload,
		Digest:  c.GetDigest(),
	}
	if c.GetNode() != nil && tx.FeatureLevel() >= 2 {
		reply.MadeUS = tx.EntryTimeUS()
	}
	p, code := planWrite(tx, s, c, pushesReceived(s, client, from.pushAck))
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	acked := tx.RepliesBelow(s, from.window, from.ack)
	kept := from.window.Replies.Plus(reply.Size()).Minus(acked.Size)
	if kept.Exceeds(wire.RepliesMax, replyBytesMax(s, from.window)) {
		res.Code = wire.Code_REPLY_CACHE_FULL
		return
	}
	evict, freed := windowsToEvict(tx, s)
	isNew := s.Window(client) == nil
	p.grown += kept.Minus(from.window.Replies).Charge() - freed
	if isNew {
		p.grown += from.window.Charge()
	}
	if res.Code = p.checkRoom(tx, s, c); res.Code != wire.Code_OK {
		return
	}
	for _, client := range evict {
		tx.DropWindow(s, client)
	}
	if isNew {
		dropStaleWindows(tx, s)
		s.AddWindow(client, "")
	}
	w := s.Window(client)
	w.PushAck = max(w.PushAck, from.pushAck)
	recordReply(tx, s, w, from.ack, acked, reply, res)
	p.apply(tx, s, c, res)
	if key := c.GetNode().GetRecord(); key != nil {
		tx.RecordReply(s.ID, s.FirstEpoch, key, c.GetReply(), p.overdraft)
	}
	if c.GetNode().GetRenew() && s.ExpiresUS != 0 {
		s.ExpiresUS = max(s.ExpiresUS, state.SaturatingAdd(tx.TimeUS(), s.TTLUS))
	}
}

// replyBytesMax returns the size of one caller's share of the session's replies.
func replyBytesMax(s *state.Session, w *state.Window) int {
	if !s.IsExclusive(w) {
		return wire.SharedReplyBytesMax
	}
	return wire.ReplyBytesMax
}

// recordReply adds a reply to its window, and drops the replies acked, which lie below ack.
func recordReply(tx *state.Tx, s *state.Session, w *state.Window, ack uint64, acked state.Replies, p *state.Reply, res *wire.Result) {
	w.Ack = max(w.Ack, ack)
	tx.DropReplies(s, w, acked)
	tx.AddReply(s, w, p)
	res.Digest = p.Digest
	if tx.NeedsResults {
		res.Reply = p.Proto()
	}
}

// windowsToEvict chooses detached clients whose windows must be evicted, so that the remaining replies of detached clients
// fit wire.DetachedReplyBytesMax. It begins with the largest window of the user who holds the most. The next request of an
// evicted client fails with CLIENT_GONE. freed is the number of bytes that the eviction releases.
func windowsToEvict(tx *state.Tx, s *state.Session) (clients []string, freed int) {
	if s.Rows.Bytes() <= wire.DetachedReplyBytesMax {
		return nil, 0
	}
	var detached []*state.Window
	total, ofUser := 0, map[string]int{}
	for i := range s.Windows {
		if w := &s.Windows[i]; w.Replies.Count > 0 && !s.IsAttached(w.Client) && !tx.IsWindowOfValidNode(w) {
			detached = append(detached, w)
			total += w.Replies.Bytes
			ofUser[w.Identity] += w.Replies.Bytes
		}
	}
	for total > wire.DetachedReplyBytesMax {
		w := slices.MinFunc(detached, func(a, b *state.Window) int {
			return cmp.Or(
				cmp.Compare(ofUser[b.Identity], ofUser[a.Identity]),
				cmp.Compare(b.Replies.Bytes, a.Replies.Bytes),
				cmp.Compare(a.Attached, b.Attached),
			)
		})
		detached = slices.DeleteFunc(detached, func(other *state.Window) bool { return other == w })
		total -= w.Replies.Bytes
		ofUser[w.Identity] -= w.Replies.Bytes
		freed += w.Charge() + w.Replies.Charge()
		clients = append(clients, w.Client)
	}
	return clients, freed
}

// pushesReceived returns the highest seq up to which all attached clients have received the pushes, given that client has
// received them up to ack. If no client is attached it returns 0, which keeps the outbox for the next client. Guests
// do not count.
func pushesReceived(s *state.Session, client string, ack uint64) uint64 {
	if s.Pushes.Outbox.Count == 0 || !s.HasAttachedReceiver() {
		return 0
	}
	floor := s.Pushes.Last
	for _, a := range s.Attachments {
		w := s.Window(a.Client)
		if w.Guest {
			continue
		}
		received := w.PushAck
		if a.Client == client {
			received = max(received, ack)
		}
		floor = min(floor, received)
	}
	return floor
}

// applyCancel records CANCELLED for a seq that the client abandoned. If the request already ran, it returns that reply
// instead. It is never refused for the byte budget.
func applyCancel(tx *state.Tx, c *wire.Cancel, res *wire.Result) {
	s := findOwnedSession(tx, c, res)
	if s == nil {
		return
	}
	w := findAttached(s, c.GetClient(), res)
	if w == nil || resolveDuplicate(tx, s, w, c.GetSeq(), res) || refuseIfOutOfOrder(w, c.GetSeq(), c.GetPrev(), res) {
		return
	}
	switch acked := tx.RepliesBelow(s, w, c.GetAck()); {
	case c.GetAck() > c.GetSeq():
		res.Code = wire.Code_BAD_REQUEST
	case w.Replies.Count >= cancelsMax && acked.Count == 0:
		res.Code = wire.Code_REPLY_CACHE_FULL
	default:
		recordReply(tx, s, w, c.GetAck(), acked, &state.Reply{Client: w.Client, Seq: c.GetSeq(), Code: wire.Code_CANCELLED}, res)
		reportChange(tx, s, res)
	}
}

// applyAck drops the replies that the client has acknowledged, and the pushes that all have.
func applyAck(tx *state.Tx, c *wire.Ack, res *wire.Result) {
	s := findOwnedSession(tx, c, res)
	if s == nil {
		return
	}
	w := findAttached(s, c.GetClient(), res)
	if w == nil {
		return
	}
	pushAck := min(c.GetPushAck(), s.Pushes.Last)
	floor := pushesReceived(s, w.Client, pushAck)
	outbox := tx.TrimmedOutbox(s, func(seq uint64, _ state.Size) bool { return seq <= floor })
	if res.Duplicate = c.GetAck() <= w.Ack && pushAck <= w.PushAck && outbox == s.Pushes.Outbox; res.Duplicate {
		return
	}
	tx.DropReplies(s, w, tx.RepliesBelow(s, w, c.GetAck()))
	w.Ack, w.PushAck = max(w.Ack, c.GetAck()), max(w.PushAck, pushAck)
	tx.TrimOutbox(s, outbox)
	reportChange(tx, s, res)
}
