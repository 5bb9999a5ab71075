package store

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The state hash is the xor of one hash per row of every table and one hash of the
// cluster's own fields. A session's hash covers its fixed-size fields and the xor of
// one hash per state entry, window, cached reply, push, timer, member and ownership change. The
// cost of a write therefore depends on the size of the change, not of the session.
// Every part is seeded with a tag for its kind and with the row's id, so that equal
// parts of different rows or kinds do not cancel out.
//
// Fields are hashed one by one: marshalled protobuf is not canonical.

// Tags keep the kinds of parts apart. The hash is compared between running
// replicas and stored in snapshots: append, never renumber.
const (
	tagCluster = iota + 1
	tagWorker
	tagSession
	tagEntry
	tagWindow
	tagReply
	tagPush
	tagOwnerChange
	tagMigration
	tagClosed
	tagJob
	tagPlan
	tagAct
	tagTimer
	tagRevocation
	tagMessage
	tagRecord
	tagPastPush
	tagCell
	tagRosterRecord
	tagLink
	tagParcel
	tagImported
	tagOutgoing
	tagMember
)

// hasher collects the fields of one record, or of one part of a session's row, to hash them.
// Strings and byte slices are hashed separately first, so that its buffer stays small.
type hasher struct{ buf []byte }

func (h *hasher) start(tag byte, seed uint64) {
	h.buf = append(h.buf[:0], tag)
	h.addUint64(seed)
}

func (h *hasher) addUint64(v uint64) { h.buf = binary.BigEndian.AppendUint64(h.buf, v) }

func (h *hasher) addBool(v bool) {
	if v {
		h.addUint64(1)
	} else {
		h.addUint64(0)
	}
}

func (h *hasher) addString(v string) {
	h.addUint64(uint64(len(v)))
	h.addUint64(xxhash.Sum64String(v))
}

func (h *hasher) addBytes(v []byte) {
	h.addUint64(uint64(len(v)))
	h.addUint64(xxhash.Sum64(v))
}

func (h *hasher) sum() uint64 { return xxhash.Sum64(h.buf) }

// Hash is the canonical hash of all tables, log time and counters included. It
// is equal on all replicas that have applied the same entries. O(1).
func (s *Store) Hash() uint64 {
	var h hasher
	return s.sum ^ s.space.Hash() ^ s.clusterHash(&h)
}

func (s *Store) clusterHash(h *hasher) uint64 {
	h.start(tagCluster, 0)
	h.addBytes(s.clusterID)
	h.addUint64(s.byteBudget)
	h.addUint64(s.used)
	h.addUint64(uint64(s.featureLevel))
	h.addUint64(s.timeUS)
	h.addUint64(s.epochs)
	h.addUint64(s.position)
	// Optional fields are hashed only if set, so that adding a field does not change the hash
	// of an existing snapshot.
	if s.leaseUS != 0 {
		h.addUint64(1)
		h.addUint64(s.leaseUS)
	}
	if s.voterConfig != 0 {
		h.addUint64(2)
		h.addUint64(s.voterConfig)
		for _, id := range s.voters {
			h.addString(id)
		}
	}
	if len(s.keys) > 0 {
		h.addUint64(3)
		h.addKeyring(s.keys)
	}
	if s.assignAfterUS != 0 {
		h.addUint64(4)
		h.addUint64(s.assignAfterUS)
	}
	if len(s.joinTokens) > 0 {
		h.addUint64(5)
		h.addJoinTokens(s.joinTokens)
	}
	if s.actsSum != 0 {
		h.addUint64(6)
		h.addUint64(s.actsSum)
	}
	for i, q := range s.quotas {
		if q != (quota{}) {
			h.addUint64(141 + uint64(i)) // the field numbers in wire.ClusterRow
			h.addUint64(q.sessions)
			h.addUint64(q.bytes)
			h.addUint64(q.opens)
		}
	}
	if s.wallClock != nil {
		h.addUint64(200)
		h.addWallClock(s.wallClock)
	}
	if len(s.apiTokens.list) > 0 {
		h.addUint64(230)
		h.addUint64(s.apiTokens.sum)
	}
	keys, _ := s.KeyQuotas()
	for _, q := range keys {
		h.addUint64(143)
		h.addString(q.GetPrefix())
		h.addUint64(q.GetBytes())
		h.addUint64(q.GetNext())
	}
	return h.sum()
}

func (h *hasher) hashWorker(w *worker) uint64 {
	h.start(tagWorker, 0)
	h.addString(w.id)
	h.addString(w.name)
	h.addUint64(w.incarnation)
	h.addBytes(w.nonce)
	h.addString(w.host)
	h.addUint64(uint64(w.userPort))
	h.addUint64(uint64(w.mgmtPort))
	h.addString(w.zone)
	h.addUint64(w.capacity)
	h.addUint64(uint64(w.state))
	h.addBool(w.untilRegister)
	h.addString(w.version)
	h.addString(w.reason)
	// Optional fields are hashed only if set, so that adding a field does not change
	// the hash of an existing snapshot.
	if w.processEnded {
		h.addBool(true)
	}
	if w.job != 0 {
		h.addUint64(w.job)
	}
	if w.idleBatch != 0 {
		h.addUint64(200) // the field number in wire.WorkerRow
		h.addUint64(w.idleBatch)
	}
	if w.stateVersion != 0 {
		h.addUint64(201)
		h.addUint64(uint64(w.stateVersion))
	}
	if w.place != (place{}) {
		h.addString(w.place.boot)
		h.addUint64(w.place.device)
		h.addUint64(w.place.inode)
		h.addBool(w.place.local)
	}
	if w.mgmtHost != "" || w.relayAddr != "" {
		h.addString(w.mgmtHost)
		h.addString(w.relayAddr)
	}
	h.addString(w.webURL)
	return h.sum()
}

// hashRow returns the hash of a session's row: of its fixed-size fields, its attachments, and
// r.parts, which combines the hashes of everything else.
func (h *hasher) hashRow(r *row) uint64 {
	h.start(tagSession, r.parts)
	h.addString(r.id)
	h.addBytes(r.secretHash)
	h.addUint64(r.ttlUS)
	h.addBool(r.shared)
	h.addBytes(r.nonce)
	h.addUint64(r.openDeadlineUS)
	h.addString(r.owner.worker)
	h.addUint64(r.owner.incarnation)
	h.addUint64(r.epoch)
	h.addUint64(uint64(len(r.attachments)))
	for _, a := range r.attachments {
		h.addUint64(a.number)
		h.addString(a.client)
	}
	h.addUint64(r.attachHigh)
	h.addUint64(r.expiresUS)
	h.addUint64(r.pushNext)
	h.addUint64(r.change)
	h.addUint64(r.migration)
	h.addUint64(r.bytes)
	h.addUint64(uint64(r.recovery))
	h.addBool(r.closing)
	if r.identity != "" { // hashed only if set, so that older snapshots keep their hash
		h.addUint64(1)
		h.addString(r.identity)
	}
	if len(r.address) > 0 {
		h.addUint64(2)
		h.addBytes(r.address)
	}
	if len(r.suspects) > 0 || r.suspectsNumber != 0 {
		h.addUint64(3)
		h.addBytes(r.suspects)
		h.addUint64(r.suspectsNumber)
	}
	if r.firstEpoch|r.secretVersion != 0 {
		h.addUint64(4)
		h.addUint64(r.firstEpoch)
		h.addUint64(r.secretVersion)
	}
	if r.stateVersion != 0 {
		h.addUint64(5)
		h.addUint64(uint64(r.stateVersion))
	}
	if r.opened != (slotVersion{}) {
		h.addUint64(6)
		h.addUint64(r.opened.generation)
		h.addUint64(r.opened.record)
	}
	return h.sum()
}

func (h *hasher) hashEntry(r *row, key string, value []byte) uint64 {
	h.start(tagEntry, r.seed)
	h.addString(key)
	h.addBytes(value)
	return h.sum()
}

func (h *hasher) hashWindow(r *row, w *window) uint64 {
	h.start(tagWindow, r.seed)
	h.addString(w.client)
	h.addUint64(w.last)
	h.addUint64(w.ack)
	h.addUint64(w.pushAck)
	h.addUint64(w.attached)
	if w.identity != "" { // hashed only if set, so that older snapshots keep their hash
		h.addString(w.identity)
	}
	return h.sum()
}

func (h *hasher) hashReply(r *row, client string, p *cachedReply) uint64 {
	h.start(tagReply, r.seed)
	h.addString(client)
	h.addUint64(p.seq)
	h.addUint64(uint64(p.code))
	h.addString(p.message)
	h.addBytes(p.payload)
	h.addUint64(p.digest)
	return h.sum()
}

func (h *hasher) hashPush(r *row, seq uint64, payload []byte) uint64 {
	h.start(tagPush, r.seed)
	h.addUint64(seq)
	h.addBytes(payload)
	return h.sum()
}

// hashPart returns the hash of a part of a row that is stored as a message.
func hashPart(tag byte, r *row, m proto.Message) uint64 { return hashPair(r.seed, hashProto(tag, m)) }

func (h *hasher) hashMessage(m *message) uint64 {
	h.start(tagMessage, m.id)
	h.addString(m.from)
	h.addUint64(m.fromEpoch)
	h.addString(m.to)
	h.addString(m.method)
	h.addBytes(m.payload)
	h.addUint64(uint64(m.failure))
	h.addString(m.failureText)
	h.addUint64(m.expiresUS)
	h.addUint64(m.sent.generation)
	h.addUint64(m.sent.record)
	h.addUint64(m.cause)
	if m.traceparent != "" {
		h.addString(m.traceparent)
	}
	return h.sum()
}

func (h *hasher) hashOwnerChange(r *row, c *ownerChange) uint64 {
	h.start(tagOwnerChange, r.seed)
	h.addUint64(c.epoch)
	h.addString(c.owner.worker)
	h.addUint64(c.owner.incarnation)
	h.addString(c.from)
	h.addUint64(c.index)
	h.addUint64(uint64(c.wallUS))
	h.addString(c.reason)
	h.addString(c.by)
	h.addUint64(c.migration)
	h.addUint64(c.pauseUS)
	if c.processEnded {
		h.addBool(true)
	}
	return h.sum()
}

func (h *hasher) hashMigration(m *migration) uint64 {
	h.start(tagMigration, m.id)
	h.addBytes(m.nonce)
	h.addString(m.session)
	h.addString(m.source.worker)
	h.addUint64(m.source.incarnation)
	h.addString(m.target.worker)
	h.addUint64(m.target.incarnation)
	h.addUint64(m.sourceEpoch)
	h.addUint64(m.targetEpoch)
	h.addBytes(m.tokenHash)
	h.addUint64(m.deadlineUS)
	h.addUint64(uint64(m.phase))
	h.addUint64(uint64(m.reason))
	h.addUint64(uint64(m.priority))
	h.addString(m.by)
	h.addString(m.why)
	h.addUint64(m.digest)
	h.addUint64(m.begunUS)
	h.addUint64(m.endedUS)
	h.addUint64(m.pauseUS)
	h.addUint64(uint64(m.wallUS))
	if m.job != 0 {
		h.addUint64(m.job)
	}
	if len(m.metadata) > 0 {
		for _, n := range m.metadata {
			h.addString(n.key)
			h.addString(n.value)
		}
	}
	return h.sum()
}

func (h *hasher) hashClosed(c *closed) uint64 {
	h.start(tagClosed, 0)
	h.addString(c.session)
	h.addString(c.nonce)
	h.addUint64(c.untilUS)
	h.addUint64(uint64(c.why))
	return h.sum()
}

func (h *hasher) hashJob(j *job) uint64 {
	h.start(tagJob, j.planSum)
	h.addUint64(j.id)
	h.addBytes(j.nonce)
	h.addUint64(uint64(j.kind))
	h.addUint64(uint64(j.state))
	h.addString(j.worker)
	h.addUint64(uint64(j.priority))
	h.addUint64(j.pace.maxPauseUS)
	h.addUint64(uint64(j.pace.rate))
	h.addUint64(uint64(j.pace.concurrency))
	h.addUint64(j.deadlineUS)
	h.addUint64(uint64(j.placement))
	h.addString(j.by)
	h.addUint64(uint64(j.code))
	h.addString(j.reason)
	h.addUint64(j.planned)
	h.addUint64(j.moved)
	h.addUint64(j.aborted)
	h.addUint64(j.failed)
	h.addUint64(uint64(len(j.pauses)))
	for _, b := range j.pauses {
		h.addUint64(uint64(b.index))
		h.addUint64(b.count)
	}
	h.addUint64(j.pauseMaxUS)
	h.addUint64(j.begunUS)
	h.addUint64(j.endedUS)
	h.addUint64(uint64(j.wallUS))
	return h.sum()
}

func (h *hasher) hashPlan(plan []plannedMove, targets []owner) uint64 {
	h.start(tagPlan, uint64(len(plan)))
	for _, m := range plan {
		h.addString(m.session)
		h.addUint64(m.epoch)
		h.addUint64(uint64(m.to))
	}
	for _, o := range targets {
		h.addString(o.worker)
		h.addUint64(o.incarnation)
	}
	return h.sum()
}

// hashProto returns the hash of a message that is stored as it is. It adds the hashes of the fields that are set,
// so neither their order nor new fields change it.
func hashProto(tag byte, m proto.Message) uint64 {
	return hashPair(uint64(tag), hashFields(m.ProtoReflect()))
}

func hashFields(m protoreflect.Message) (sum uint64) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		hash := uint64(f.Number())
		if f.IsList() {
			for i := range v.List().Len() {
				hash = hashPair(hash, hashValue(f, v.List().Get(i)))
			}
		} else {
			hash = hashPair(hash, hashValue(f, v))
		}
		sum += hash
		return true
	})
	return sum
}

func hashValue(f protoreflect.FieldDescriptor, v protoreflect.Value) uint64 {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return hashFields(v.Message())
	case protoreflect.StringKind:
		return xxhash.Sum64String(v.String())
	case protoreflect.BytesKind:
		return xxhash.Sum64(v.Bytes())
	case protoreflect.BoolKind:
		return uint64(asInt(v.Bool()))
	case protoreflect.EnumKind:
		return uint64(v.Enum())
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Sint32Kind, protoreflect.Sint64Kind, protoreflect.Sfixed32Kind, protoreflect.Sfixed64Kind:
		return uint64(v.Int())
	}
	return v.Uint()
}

func hashPair(a, b uint64) uint64 {
	var buf [16]byte
	return xxhash.Sum64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(buf[:0], a), b))
}
