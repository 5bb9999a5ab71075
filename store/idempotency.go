package store

import (
	"iter"
	"time"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// Idempotency records are in a table of their own, so that moves and Claims do not carry them. A
// record names its session by the first epoch, which is never used again (S1). So the end of a
// session makes its records unreachable without any work (S6), and they are removed when they expire.
// The records of a back end are the exception: they also hold in a later session of the same id. A ticket
// fits a later session that has the same secret, so there its records refuse their calls.

const (
	recordLifeUS = uint64(wire.RecordLife / time.Microsecond)
	// recordSweepMax bounds how many records one entry removes (S6). No entry can add more.
	recordSweepMax = wire.EntryCommandsMax

	messageEarlierSession = "the call ran in an earlier session with this id: use a new idempotency key for a new call"
)

// recordKey names an idempotency key of one credential in one session.
type recordKey struct{ firstEpoch, high, low uint64 }

// indexKey returns the key in recordTable.positions for a credential's share. A back end may open a
// session implicitly, so the repeat of a call that has closed the session must still find its record.
// The hash of its key includes the session's id. Holders of a ticket must not see the replies of
// another session.
func (k recordKey) indexKey(share uint64) recordKey {
	if wire.IsShareOfBackend(share) {
		k.firstEpoch = 0
	}
	return k
}

// shareKey names one credential's share of a session's records.
type shareKey struct{ firstEpoch, share uint64 }

// record is a wire.IdempotencyRecord. Immutable.
type record struct {
	key               recordKey
	position, untilUS uint64
	share, digest     uint64
	secret            uint64 // as in wire.KeyedCall
	sessionHash       uint64 // see wire.SessionHash
	previous          uint64 // position of the record before it with the same sessionHash; derived
	code              wire.Code
	messageBytes      uint32
	reply             []byte // the reply's message, then its payload
}

func newRecord(firstEpoch, position, untilUS uint64, k *wire.KeyedCall, reply *wire.Reply) *record {
	v := &record{
		key: recordKey{firstEpoch, k.GetKeyHigh(), k.GetKeyLow()}, position: position, untilUS: untilUS,
		share: k.GetShare(), digest: k.GetDigest(), secret: k.GetSecret(), code: reply.GetCode(), reply: reply.GetPayload(),
	}
	if message := reply.GetMessage(); message != "" {
		v.messageBytes, v.reply = uint32(len(message)), append([]byte(message), v.reply...)
	}
	return v
}

func recordOf(p *wire.IdempotencyRecord) *record {
	v := newRecord(p.GetFirstEpoch(), p.GetPosition(), p.GetUntilUs(), p.GetCall(), p.GetReply())
	v.sessionHash = p.GetSessionHash()
	return v
}

// fillProto sets the fields of p, which must have a call and a reply.
func (v *record) fillProto(p *wire.IdempotencyRecord) {
	p.Position, p.FirstEpoch, p.UntilUs, p.SessionHash = v.position, v.key.firstEpoch, v.untilUS, v.sessionHash
	p.Call.KeyHigh, p.Call.KeyLow, p.Call.Share, p.Call.Digest = v.key.high, v.key.low, v.share, v.digest
	p.Call.Secret = v.secret
	v.fillReply(p.Reply)
}

// secretKey returns the second key of a ticket's record in recordTable.positions. No first epoch equals a secret.
func (v *record) secretKey() recordKey { return recordKey{v.secret, v.key.high, v.key.low} }

func (v *record) fillReply(reply *wire.Reply) {
	reply.Code, reply.Message, reply.Payload = v.code, string(v.reply[:v.messageBytes]), v.reply[v.messageBytes:]
}

func (v *record) chargedBytes() int { return len(v.reply) + wire.RecordOverheadBytes }

// recordCharge returns the bytes that the record of a reply counts against the byte budget.
func recordCharge(reply *wire.Reply) int {
	return len(reply.GetMessage()) + len(reply.GetPayload()) + wire.RecordOverheadBytes
}

func (h *hasher) hashRecord(v *record) uint64 {
	h.start(tagRecord, v.key.firstEpoch)
	for _, n := range [...]uint64{v.key.high, v.key.low, v.position, v.untilUS, v.share, v.digest, v.secret, uint64(v.code), uint64(v.messageBytes)} {
		h.addUint64(n)
	}
	h.addBytes(v.reply)
	h.addUint64(v.sessionHash)
	return h.sum()
}

// recordTable is the table of idempotency records.
type recordTable struct {
	// byPosition is also in the order of expiry, because all records live equally long. An imported record
	// may have less time left, and then stays as long as its predecessors.
	byPosition *btree.Map[uint64, *record]
	// positions holds no pointers, so that the garbage collector skips it.
	positions  map[recordKey]uint64
	newest     map[uint64]uint64 // position of the last record with each sessionHash
	shareBytes map[shareKey]int
	// userBytes holds the bytes of each named user's records in all sessions, including ended sessions.
	userBytes map[uint64]uint64
	bytes     uint64
}

func newRecordTable() recordTable {
	return recordTable{
		byPosition: new(btree.Map[uint64, *record]), positions: map[recordKey]uint64{}, newest: map[uint64]uint64{},
		shareBytes: map[shareKey]int{}, userBytes: map[uint64]uint64{},
	}
}

// isShareFull reports whether new keys of k's credential are refused. q is the quota of each user.
func (t *recordTable) isShareFull(firstEpoch uint64, k *wire.KeyedCall, q quota) bool {
	return t.shareBytes[shareKey{firstEpoch, k.GetShare()}] >= k.ShareBytes() ||
		q.bytes > 0 && t.userBytes[k.GetShare()] >= max(q.bytes, wire.ClientShareBytes)
}

// find returns the record that positions has for a key, or nil.
func (t *recordTable) find(key recordKey) *record {
	position, ok := t.positions[key]
	if !ok {
		return nil
	}
	v, _ := t.byPosition.Get(position)
	return v
}

// lookUp implements Store.LookUpKey.
func (t *recordTable) lookUp(firstEpoch uint64, k *wire.KeyedCall, q quota) (*wire.Reply, wire.Code) {
	v := t.find(recordKey{firstEpoch, k.GetKeyHigh(), k.GetKeyLow()}.indexKey(k.GetShare()))
	switch {
	case v == nil && k.GetSecret() != 0 && t.find(recordKey{k.GetSecret(), k.GetKeyHigh(), k.GetKeyLow()}) != nil:
		return &wire.Reply{Replayed: true, Code: wire.Code_SESSION_CLOSED, Message: messageEarlierSession}, wire.Code_OK
	case v == nil && t.isShareFull(firstEpoch, k, q):
		return nil, wire.Code_TOO_MANY_KEYS
	case v == nil:
		return nil, wire.Code_OK
	case v.digest != k.GetDigest():
		return nil, wire.Code_IDEMPOTENCY_KEY_REUSED
	}
	reply := &wire.Reply{Replayed: true}
	v.fillReply(reply)
	return reply, wire.Code_OK
}

// resolveKey enforces I1. If a Write with the key k must have no effect, it fills in res and returns
// true. k may be nil.
func (t *recordTable) resolveKey(firstEpoch uint64, k *wire.KeyedCall, q quota, res *wire.Result) bool {
	if k == nil {
		return false
	}
	res.Reply, res.Code = t.lookUp(firstEpoch, k, q)
	res.Duplicate = res.Reply != nil
	return res.Duplicate || res.Code != wire.Code_OK
}

// nextPosition returns the key in byPosition for a record of the command at position. It is higher if an import
// has added many records.
func (t *recordTable) nextPosition(position uint64) uint64 {
	last, _, _ := t.byPosition.Max()
	return max(position, last+1)
}

// ofSession returns the records with a sessionHash, newest first.
func (t *recordTable) ofSession(sessionHash uint64) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for v, ok := t.byPosition.Get(t.newest[sessionHash]); ok && yield(v); {
			v, ok = t.byPosition.Get(v.previous)
		}
	}
}

// recordReply records a reply under its idempotency key.
func (s *Store) recordReply(session string, firstEpoch uint64, k *wire.KeyedCall, reply *wire.Reply) {
	v := newRecord(firstEpoch, s.records.nextPosition(s.position), s.EntryTimeUS()+recordLifeUS, k, reply)
	v.sessionHash = wire.SessionHash(session)
	s.addRecord(v)
}

func (s *Store) addRecord(v *record) {
	t, n := &s.records, v.chargedBytes()
	v.previous, t.newest[v.sessionHash] = t.newest[v.sessionHash], v.position
	t.byPosition.Load(v.position, v)
	t.positions[v.key.indexKey(v.share)] = v.position
	if v.secret != 0 {
		t.positions[v.secretKey()] = v.position
	}
	t.shareBytes[shareKey{v.key.firstEpoch, v.share}] += n
	if wire.IsShareOfUser(v.share) {
		t.userBytes[v.share] += uint64(n)
	}
	t.bytes += uint64(n)
	s.used += uint64(n)
	s.sum ^= s.h.hashRecord(v)
}

// sweepRecords removes expired records. They go by the time of entries, so that a jump of log time
// does not shorten their life (S12).
func (s *Store) sweepRecords() {
	t := &s.records
	for range recordSweepMax {
		_, v, ok := t.byPosition.Min()
		if !ok || v.untilUS >= s.EntryTimeUS() {
			return
		}
		t.byPosition.PopMin()
		if t.newest[v.sessionHash] == v.position {
			delete(t.newest, v.sessionHash)
		}
		delete(t.positions, v.key.indexKey(v.share))
		if v.secret != 0 && t.positions[v.secretKey()] == v.position {
			delete(t.positions, v.secretKey())
		}
		share, n := shareKey{v.key.firstEpoch, v.share}, v.chargedBytes()
		if t.shareBytes[share] -= n; t.shareBytes[share] == 0 {
			delete(t.shareBytes, share)
		}
		if wire.IsShareOfUser(v.share) {
			if t.userBytes[v.share] -= uint64(n); t.userBytes[v.share] == 0 {
				delete(t.userBytes, v.share)
			}
		}
		t.bytes -= uint64(n)
		s.used -= uint64(n)
		s.sum ^= s.h.hashRecord(v)
	}
}

// writeIdempotencyRecords reuses one message, because there may be millions of records.
func (w *recordWriter) writeIdempotencyRecords(table *btree.Map[uint64, *record]) {
	p := &wire.IdempotencyRecord{Call: &wire.KeyedCall{}, Reply: &wire.Reply{}}
	rec := &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_IdempotencyRecord{IdempotencyRecord: p}}
	table.Scan(func(_ uint64, v *record) bool {
		v.fillProto(p)
		return w.writeRecord(rec)
	})
}

func (l *loader) loadIdempotencyRecord(p *wire.IdempotencyRecord) error {
	if err := l.checkOrder(sectionRecords, "", p.GetPosition()); err != nil {
		return err
	}
	v := recordOf(p)
	if _, twice := l.s.records.positions[v.key.indexKey(v.share)]; twice {
		return errContentf("idempotency record %d: its key is repeated", v.position)
	}
	if p.GetReply().GetSeq() != 0 || p.GetReply().GetReplayed() {
		return errContentf("idempotency record %d: its reply has fields that are never stored", v.position)
	}
	l.sum ^= l.s.h.hashRecord(v)
	l.used += uint64(v.chargedBytes())
	used := l.s.used // already loaded from the cluster record; do not count it twice
	l.s.addRecord(v)
	l.s.used = used
	return nil
}

// LookUpKey returns the recorded reply to a call in the session that has the given first epoch. If
// there is none, the code is OK if the call may run, or else IDEMPOTENCY_KEY_REUSED or TOO_MANY_KEYS.
func (s *Store) LookUpKey(firstEpoch uint64, k *wire.KeyedCall) (*wire.Reply, wire.Code) {
	return s.records.lookUp(firstEpoch, k, s.quotas[0])
}

// IdempotencyRecords returns the number of idempotency records, and their charge against the byte budget.
func (s *Store) IdempotencyRecords() (count int, bytes uint64) {
	return s.records.byPosition.Len(), s.records.bytes
}
