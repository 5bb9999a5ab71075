package store

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetCancel, applyCancel,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetAck, applyAck,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

// In this file, a call is a Write that has a caller: a client or a node. Each caller has a deduplication window, with
// its own limit on stored replies. So a caller that does not acknowledge its replies delays only its own calls (P9).

// cancelsMax is the number of unacknowledged replies in a client's deduplication window at which a Cancel is refused. A
// Cancel stores a reply too. The limit is above wire.RepliesMax, which applies to Writes, so that a client whose window
// is full can still cancel a request that blocks its later requests.
const cancelsMax = 4 * wire.RepliesMax

// findAttached returns the deduplication window of a client instance that is attached to the session (S7). If the
// instance is not attached, findAttached returns nil, and sets res.Code to NOT_ATTACHED, or to DISPLACED if another
// client has taken its place.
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

// resolveDuplicate reports whether the request with the number seq must not be applied, because the caller's
// deduplication window w shows that it was applied before (P3). It then fills in res with the stored reply, or with
// REPLY_GONE if the caller has acknowledged that reply. A seq of 0 is invalid, and gets BAD_REQUEST.
//
// resolveDuplicate runs before the command's content is checked, so that a retry gets the original reply even if its
// content differs.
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

// refuseIfOutOfOrder reports whether a client's request is out of order, and then sets res.Code. seq is the request's
// number, and prev the number of the client's write before it. The request is in order if prev is the last number that
// the deduplication window w has recorded, and seq is higher.
func refuseIfOutOfOrder(w *state.Window, seq, prev uint64, res *wire.Result) bool {
	switch {
	case seq <= w.Last:
		res.Code = wire.Code_REPLY_GONE
	case prev != w.Last:
		res.Code = wire.Code_SEQ_MISMATCH
	}
	return res.Code != wire.Code_OK
}

// resolveKey looks up the idempotency key of a Write, if it has one, and reports whether the Write must not be applied (I1).
// It then fills in res: with the recorded reply if the call is a repeat, or with a refusal if the key was used for another
// call or the caller has too many keys. A deletion may overdraw its caller's share.
func resolveKey(tx *state.Tx, firstEpoch uint64, c *wire.Write, res *wire.Result) bool {
	if c.Record() == nil {
		return false
	}
	res.Reply, res.Code = tx.LookUpKey(c.GetSession(), firstEpoch, c.Record())
	if res.Code == wire.Code_TOO_MANY_KEYS && freesSpace(tx, c) && tx.AllowsOverdraft(c.Record(), c.GetReply()) {
		res.Code = wire.Code_OK
	}
	res.Duplicate = res.Reply != nil
	return res.Duplicate || res.Code != wire.Code_OK
}

// applyClientWrite applies the Write for a client's request, at most once, and only after the client's previous write.
func applyClientWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	from := c.GetClient()
	w := findAttached(s, from.GetInstance(), res)
	if w == nil || resolveDuplicate(tx, s, w, from.GetSeq(), res) || refuseIfOutOfOrder(w, from.GetSeq(), from.GetPrev(), res) {
		return
	}
	applyCall(tx, s, c, call{w, from.GetSeq(), from.GetAck(), min(from.GetPushAck(), s.Pushes.Last)}, res)
}

// applyNodeWrite applies the Write for a call that a node has made, for example on behalf of an HTTP request, at most
// once. Unlike a client's requests, a node's calls may be applied in any order.
func applyNodeWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	from := c.GetNode()
	name := state.NodeWindowName(from.GetCaller())
	w := s.Window(name)
	if w == nil {
		w = &state.Window{Client: name}
	}
	switch caller := state.OwnerOf(from.GetCaller()); {
	case s.IsExpiring && !from.GetUpkeep():
		res.Code = wire.Code_RETRY
	case !tx.IsValidCaller(caller):
		res.Code = wire.Code_CLIENT_GONE
		if tx.MayBecomeValidCaller(caller) {
			res.Code = wire.Code_RETRY
		}
	case resolveDuplicate(tx, s, w, from.GetSeq(), res):
	case resolveKey(tx, s.FirstEpoch, c, res):
	case from.GetReport() != nil && !tx.IsCurrentAttempt(s.ID, from.GetReport()):
		res.Code = wire.Code_TASK_SUPERSEDED
	default:
		applyCall(tx, s, c, call{window: w, seq: from.GetSeq(), ack: from.GetAck()}, res)
	}
}

// call describes the caller of a Write, which is a client or a node, and the numbers in its request.
type call struct {
	// window is the caller's deduplication window. For a node's first call it is a new window that the session does not
	// have yet.
	window *state.Window
	// seq is the request's number. The caller acknowledges the replies with numbers below ack, and the pushes up to
	// pushAck.
	seq, ack, pushAck uint64
}

// applyCall applies a Write from a client or a node that is not a duplicate, and stores its reply in the caller's
// deduplication window. If the Write is refused, applyCall sets res.Code and changes nothing.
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
	if c.GetNode() != nil {
		reply.MadeUS = tx.EntryTimeUS()
		reply.Replayed = c.Reply.Replayed
	}
	p, code := planWrite(tx, s, c, pushesReceived(s, client, from.pushAck))
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	// The new reply must fit the caller's window, once the acknowledged replies are dropped.
	acked := tx.RepliesBelow(s, from.window, from.ack)
	kept := from.window.Replies.Plus(reply.Size()).Minus(acked.Size)
	if kept.Exceeds(wire.RepliesMax, replyBytesMax(s, from.window)) {
		res.Code = wire.Code_REPLY_CACHE_FULL
		return
	}
	// Add the growth of the windows to the plan, and check the total against budgets and quotas.
	evict, freed := windowsToEvict(tx, s)
	isNew := s.Window(client) == nil
	p.grown += kept.Minus(from.window.Replies).Charge() - freed
	if isNew {
		p.grown += from.window.Charge()
	}
	if res.Code = p.checkSpace(tx, s, c, nil); res.Code != wire.Code_OK {
		return
	}
	// All checks have passed. The state changes from here on.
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
}

// replyBytesMax returns how many bytes of unacknowledged replies the deduplication window w may hold. The limit is
// lower in a shared session and for a guest, because many such clients may be attached at once.
func replyBytesMax(s *state.Session, w *state.Window) int {
	if !s.IsExclusive(w) {
		return wire.SharedReplyBytesMax
	}
	return wire.ReplyBytesMax
}

// recordReply stores the reply p in the deduplication window w, and reports it in res. It also records the caller's
// acknowledgement: ack is the lowest request number that is not acknowledged, and acked holds the replies below ack,
// which are dropped.
func recordReply(tx *state.Tx, s *state.Session, w *state.Window, ack uint64, acked state.Replies, p *state.Reply, res *wire.Result) {
	w.Ack = max(w.Ack, ack)
	tx.DropReplies(s, w, acked)
	tx.AddReply(s, w, p)
	res.Digest = p.Digest
	if tx.NeedsResults {
		res.Reply = p.Proto()
	}
}

// windowsToEvict chooses detached callers whose deduplication windows must be evicted, so that the replies which the
// session keeps for detached callers fit wire.DetachedReplyBytesMax. It begins with the largest window of the user who
// has the most bytes of such replies. The next request of an evicted client fails with CLIENT_GONE. freed is the number
// of bytes that the eviction releases.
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

// pushesReceived returns the number of the last push that all attached clients have acknowledged, so that the session
// need no longer hold the pushes up to that number for them. The acknowledgement ack of the given client counts too,
// although it is not stored yet. Clients that attached as guests get no held pushes, and are ignored. If no other
// client is attached, the result is 0, which keeps all pushes for the next client.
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

// applyCancel records the reply CANCELLED for a request that its client has abandoned, so that the request cannot take
// effect later. If the request has already run, the result has its reply instead. A Cancel is never refused for lack of
// space in the cluster.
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

// applyAck drops the replies that a client has acknowledged. It also releases the pushes that all attached clients have
// now acknowledged.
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
