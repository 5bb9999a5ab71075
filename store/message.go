package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// Messages between sessions wait in a table of their own. The sender's Write adds a message, and
// the receiver's Write removes it, so a message takes effect once without any record of past
// deliveries (M1). It outlives its sender, and never changes a row behind its owner's back (S3).

// message is a wire.Message. Immutable.
type message struct {
	// inbox is the session that the message waits for: to, or from after a failure.
	inbox       string
	id          uint64
	from, to    string
	fromEpoch   uint64
	method      string
	payload     []byte
	failure     wire.Code
	failureText string
	expiresUS   uint64 // set in the announcement of an expiry, which has no sender
	traceparent string
	cause       uint64
	// These are set only in an outgoing message.
	slot uint32      // of inbox
	sent slotVersion // of the receiver's slot at the sender's commit
}

func lessMessage(a, b *message) bool {
	return cmp.Or(cmp.Compare(a.inbox, b.inbox), cmp.Compare(a.id, b.id)) < 0
}

func messageOf(p *wire.Message) *message {
	m := &message{
		inbox: p.GetTo(), id: p.GetId(), from: p.GetFrom(), to: p.GetTo(), fromEpoch: p.GetFromEpoch(),
		method: p.GetMethod(), payload: p.GetPayload(), failure: p.GetFailure(), failureText: p.GetFailureText(), expiresUS: p.GetExpiresUs(),
		traceparent: p.GetTraceparent(), cause: p.GetCause(), sent: slotVersion{p.GetSlotGeneration(), p.GetSlotRecord()},
	}
	if m.failure != wire.Code_OK {
		m.inbox = m.from
	}
	return m
}

func (m *message) proto() *wire.Message {
	return &wire.Message{
		Id: m.id, From: m.from, FromEpoch: m.fromEpoch, To: m.to, Method: m.method, Payload: m.payload,
		Failure: m.failure, FailureText: m.failureText, ExpiresUs: m.expiresUS, Traceparent: m.traceparent, Cause: m.cause,
		SlotGeneration: m.sent.generation, SlotRecord: m.sent.record,
	}
}

// messageOverheadBytes prepays a message's ids, method, traceparent and failure text, so that a failure is never
// refused for lack of space (S9).
const messageOverheadBytes = 1024

func messageCharge(payload []byte) int { return len(payload) + messageOverheadBytes }

func messageProtos(list []*message) (protos []*wire.Message) {
	for _, m := range list {
		protos = append(protos, m.proto())
	}
	return protos
}

// queueKey names a bounded subset of an inbox: the messages of one sender, or one of the subsets below.
type queueKey struct{ inbox, sender string }

// No session id contains a control character.
const (
	allSenders       = "\x00" // all messages that have not failed
	returnedMessages = "\x01" // the session's own messages that have failed
	unsentMessages   = "\x02" // the session's own messages that wait to leave the cell
)

// queueKeys returns the queues that m counts towards.
func (m *message) queueKeys() []queueKey {
	if m.failure != wire.Code_OK {
		return []queueKey{{m.inbox, returnedMessages}}
	}
	return []queueKey{{m.inbox, m.from}, {m.inbox, allSenders}}
}

// queueSize counts messages and the bytes of their payloads.
type queueSize struct{ count, bytes int }

func (q queueSize) plus(o queueSize) queueSize {
	return queueSize{q.count + o.count, q.bytes + o.bytes}
}

func (q queueSize) exceeds(count, bytes int) bool { return q.count > count || q.bytes > bytes }

// queueSizes holds the sizes of the queues that are not empty.
type queueSizes map[queueKey]queueSize

// resize adds m to the queues if sign is 1, and removes it if sign is -1.
func (sizes queueSizes) resize(keys []queueKey, m *message, sign int) {
	for _, key := range keys {
		if sizes[key] = sizes[key].plus(queueSize{sign, sign * len(m.payload)}); sizes[key].count == 0 {
			delete(sizes, key)
		}
	}
}

// hasRoom reports whether added fits the queues of a sender and a receiver, if the queues in more count too.
func (sizes queueSizes) hasRoom(from, to string, added queueSize, more queueSizes) bool {
	total := func(key queueKey) queueSize { return sizes[key].plus(more[key]).plus(added) }
	return !total(queueKey{to, from}).exceeds(wire.SendsMax, wire.SendBytesMax) && !total(queueKey{to, allSenders}).exceeds(wire.InboxMax, wire.InboxBytesMax)
}

// messages is the table of waiting messages, with the sizes of its queues.
type messages struct {
	table *btree.BTreeG[*message]
	sizes queueSizes
}

func newMessages() messages {
	return messages{btree.NewBTreeGOptions(lessMessage, btree.Options{NoLocks: true}), queueSizes{}}
}

// list returns up to limit messages of an inbox with an id above after, in order.
func (t *messages) list(inbox string, after uint64, limit int) (list []*message) {
	t.table.Ascend(&message{inbox: inbox, id: after + 1}, func(m *message) bool {
		if m.inbox != inbox || len(list) == limit {
			return false
		}
		list = append(list, m)
		return true
	})
	return list
}

// hasRoom reports whether a session may send the messages. A sender must also handle its returned
// messages before it sends more, because a return is never refused. Its outgoing messages are bounded
// in total too, because any id of a cell that is down has a queue (P9).
func (t *messages) hasRoom(from string, sends []*wire.Message, outgoing queueSizes) bool {
	if len(sends) == 0 {
		return true
	}
	added := map[string]queueSize{}
	for _, m := range sends {
		to := m.GetTo()
		added[to] = added[to].plus(queueSize{1, len(m.GetPayload())})
		if !t.sizes.hasRoom(from, to, added[to], outgoing) {
			return false
		}
	}
	return !t.sizes[queueKey{from, returnedMessages}].exceeds(wire.InboxMax, wire.InboxBytesMax) &&
		!outgoing[queueKey{from, unsentMessages}].exceeds(wire.InboxMax, wire.InboxBytesMax)
}

// checkSends validates a Write's messages without reference to the state.
func checkSends(sends []*wire.Message) wire.Code {
	var total queueSize
	for _, m := range sends {
		total = total.plus(queueSize{1, len(m.GetPayload())})
		switch {
		case checkSessionID(m.GetTo()) != wire.Code_OK:
			return wire.Code_BAD_SESSION_ID
		case m.GetMethod() == "" || len(m.GetMethod()) > wire.MethodBytesMax || len(m.GetTraceparent()) > wire.TraceparentBytes:
			return wire.Code_BAD_REQUEST
		case total.exceeds(wire.SendsMax, wire.SendBytesMax):
			return wire.Code_INBOX_FULL
		}
	}
	return wire.Code_OK
}

func (s *Store) addMessage(m *message) {
	s.sum ^= s.h.hashMessage(m)
	s.used += uint64(messageCharge(m.payload))
	s.messages.table.Set(m)
	s.messages.sizes.resize(m.queueKeys(), m, 1)
}

func (s *Store) removeMessage(m *message) {
	s.sum ^= s.h.hashMessage(m)
	s.used -= uint64(messageCharge(m.payload))
	s.messages.table.Delete(m)
	s.messages.sizes.resize(m.queueKeys(), m, -1)
}

// numberMessage gives m its place in a queue and, in its first queue, its cause.
func (s *Store) numberMessage(m *message) {
	if m.id = s.allocateEpoch(); m.cause == 0 {
		m.cause = messageCause(s.clusterID, s.cells.row.GetLogId(), m.id)
	}
}

// messageCause returns the cause of a new message. Other cells, and other restores of the same backup, use the same
// message ids. Their cluster id or their log id differs, and both are random.
func messageCause(clusterID, logID []byte, id uint64) uint64 {
	return xxhash.Sum64(slices.Concat(clusterID, logID)) + id
}

// enqueueMessage appends m to its inbox.
func (s *Store) enqueueMessage(m message) {
	m.sent = slotVersion{}
	s.numberMessage(&m)
	s.addMessage(&m)
	s.emitEvent(Event{Kind: EventMessage, Session: m.inbox})
}

// sendMessages enqueues the messages of a session's Write. A message to a session that does not
// exist returns at once.
func (s *Store) sendMessages(r *row, sends []*wire.Message) {
	for _, p := range sends {
		m := message{inbox: p.GetTo(), from: strings.Clone(r.id), fromEpoch: r.firstEpoch, to: p.GetTo(), method: p.GetMethod(), payload: p.GetPayload(), traceparent: p.GetTraceparent()}
		exists, missing := s.hasRow(m.to), wire.Code_OK
		if !exists {
			missing = s.missingSessionCode(m.to)
		}
		switch {
		case missing == wire.Code_OTHER_CELL, s.cells.outgoing.sizes[queueKey{m.to, m.from}].count > 0: // it must not overtake
			m.sent = s.cells.slotVersionOf(m.to)
			s.enqueueOutgoing(m)
		case exists:
			s.enqueueMessage(m)
		default:
			s.returnMessage(r.owner.worker, m, missing, "the receiver does not exist")
		}
	}
}

// returnMessage enqueues m for its sender, with the reason of its failure. It drops a message that
// has failed before, or whose sender has ended, and reports that to the worker reporter.
func (s *Store) returnMessage(reporter string, m message, failure wire.Code, text string) {
	if m.expiresUS != 0 {
		return
	}
	first, sender := m.failure == wire.Code_OK, s.row(m.from)
	m.inbox, m.failure, m.failureText = m.from, cmp.Or(m.failure, failure), cmp.Or(m.failureText, truncateNote(text))
	switch {
	case first && sender != nil && sender.firstEpoch == m.fromEpoch:
		s.enqueueMessage(m)
	case first && sender == nil && s.missingSessionCode(m.from) == wire.Code_OTHER_CELL:
		s.enqueueOutgoing(m)
	default:
		s.emitEvent(Event{Kind: EventMessageDropped, Worker: reporter, Message: m.proto()})
	}
}

// returnInbox returns the messages of a session that has ended to their senders.
func (s *Store) returnInbox(r *row, why wire.Code) {
	for _, m := range s.messages.list(r.id, 0, -1) {
		s.removeMessage(m)
		s.returnMessage(r.owner.worker, *m, why, "the receiver ended before the delivery")
	}
}

// applyDeliveryWrite applies the outcome of a message's handler, at most once and in the inbox's order.
func (s *Store) applyDeliveryWrite(r *row, c *wire.Write, res *wire.Result) {
	d := c.GetDelivery()
	first := s.messages.list(r.id, 0, 1)
	switch {
	case len(first) == 0 || first[0].id > d.GetId():
		res.Duplicate = true
		return
	case first[0].id < d.GetId():
		res.Code = wire.Code_SEQ_MISMATCH
		return
	}
	if expiresUS := first[0].expiresUS; expiresUS != 0 && expiresUS != r.expiresUS { // an earlier handler has set an alarm
		s.removeMessage(first[0])
		res.Duplicate = true
		return
	}
	if !s.applyUnattendedWrite(r, c, res) {
		return
	}
	s.removeMessage(first[0])
	if d.GetFailure() != wire.Code_OK {
		s.returnMessage(r.owner.worker, *first[0], d.GetFailure(), d.GetFailureText())
	}
	if first[0].expiresUS == 0 {
		return
	}
	if r = s.row(c.GetSession()); r.expiresUS == first[0].expiresUS { // unless the hook has set an alarm
		s.endSession(r, wire.Code_SESSION_EXPIRED, "session expired")
	}
}

// expiryHookUS is how long an expired session waits for its owner to run the expiry hook.
const expiryHookUS = 60_000_000

// isExpiryAnnounced reports whether a session only waits for its expiry hook. It then refuses clients
// and calls, as it would without the hook.
func (s *Store) isExpiryAnnounced(r *row) bool {
	return r.expiresUS != 0 && s.messages.sizes[queueKey{r.id, ""}].count > 0
}

// announceExpiry sends an expired session a message for its expiry hook, and postpones its end. It
// reports false if an earlier announcement has not been delivered. The row's change position stays,
// because the owner's copy of the session does not include the end of the TTL.
func (s *Store) announceExpiry(r *row) bool {
	if s.isExpiryAnnounced(r) {
		return false
	}
	id := strings.Clone(r.id)
	r, keys := s.beginRowEdit(r)
	r.expiresUS = saturatingAdd(s.timeUS, expiryHookUS)
	s.endRowEdit(r, keys)
	s.enqueueMessage(message{inbox: id, to: id, expiresUS: r.expiresUS})
	return true
}

func (l *loader) loadMessage(p *wire.Message) error {
	m := messageOf(p)
	if err := l.checkOrder(sectionMessages, m.inbox, m.id); err != nil {
		return err
	}
	if m.id > l.s.epochs || l.s.row(m.inbox) == nil {
		return errContentf("message %d: its id is above the epoch counter, or its session is missing", m.id)
	}
	l.sum ^= l.s.h.hashMessage(m)
	l.used += uint64(messageCharge(m.payload))
	used := l.s.used // already loaded from the cluster record; do not count it twice
	l.s.addMessage(m)
	l.s.used = used
	return nil
}

// Inbox returns up to limit messages that wait for a session and have an id above after, in the
// order of delivery.
func (s *Store) Inbox(session string, after uint64, limit int) []*wire.Message {
	return messageProtos(s.messages.list(session, after, limit))
}

// HasMessages reports whether the session belongs to o and a message waits for it.
func (s *Store) HasMessages(o *wire.Owner, session string) bool {
	sizes := s.messages.sizes
	return sizes[queueKey{session, allSenders}].count+sizes[queueKey{session, returnedMessages}].count > 0 && s.ownsSession(ownerOf(o), session)
}

// SessionsWithMessages returns the sorted ids of an owner's sessions for which a message waits.
func (s *Store) SessionsWithMessages(o *wire.Owner) (ids []string) {
	for key := range s.messages.sizes {
		if (key.sender == allSenders || key.sender == returnedMessages) && s.ownsSession(ownerOf(o), key.inbox) {
			ids = append(ids, key.inbox)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// WaitingMessages returns the number of messages in all inboxes.
func (s *Store) WaitingMessages() int { return s.messages.table.Len() }
