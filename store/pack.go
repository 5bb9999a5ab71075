package store

import (
	"encoding/binary"
	"strings"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Most sessions have no client attached most of the time. A row of structs and slices
// takes several times the bytes of its content, in a dozen heap objects. So the table
// keeps a detached session packed into one string, and unpacks it for each reader. Only
// this file knows the format, and it never leaves the process.

const (
	// packedMax is the size of the largest session that is packed into a string, not counting
	// wire.SessionBytesFixed. Packing a larger session gains little and would slow down Apply
	// (S6).
	packedMax = 4096
	// genUnpacked is the value of row.gen for a freshly unpacked row, which no snapshot
	// shares.
	genUnpacked = 0
)

// slot is a session's entry in the table. Exactly one of its fields is set. A packed
// row begins with the length of the session id and the id.
type slot struct {
	packed string
	live   *row
}

func (e slot) id() string {
	if e.live != nil {
		return e.live.id
	}
	n := int(e.packed[0])
	return e.packed[1 : 1+n]
}

func lessSlot(a, b slot) bool { return a.id() < b.id() }

// rowOf returns the row in a slot, unpacking it if necessary. The row is read-only; use
// beginRowEdit to change it.
func (s *Store) rowOf(e slot) *row {
	if e.live != nil {
		return e.live
	}
	return unpackRow(e.packed, s.names.list)
}

// storeRow stores r in the table, packed if it is detached and small. It returns the id
// string to use in indexes, which shares the memory of a packed row.
func (s *Store) storeRow(r *row) string {
	e := slot{live: r}
	if !r.hasAttachedClient() && r.bytes <= wire.SessionBytesFixed+packedMax {
		s.scratch = r.pack(s.scratch[:0], &s.names)
		e = slot{packed: string(s.scratch)}
	}
	s.sessions.Set(e)
	return e.id()
}

// names assigns small numbers to the worker ids in packed rows. Workers are few and
// long-lived.
type names struct {
	list []string // append-only, so that snapshots can share it
	by   map[string]uint64
}

func (n *names) internWorker(worker string) uint64 {
	i, ok := n.by[worker]
	if !ok {
		if n.by == nil {
			n.by = map[string]uint64{}
		}
		worker = strings.Clone(worker)
		i = uint64(len(n.list))
		n.list, n.by[worker] = append(n.list, worker), i
	}
	return i
}

// Flags of a packed ownerChange. Fields that equal the row's or the previous change's
// are omitted, because a session that lives for months has many changes.
const (
	historyOwned   = 1 << iota // the new owner is the row's current owner
	historyOpened              // the reason is reasonOpened
	historyFollows             // the previous owner is the new owner of the preceding change
	historyReason              // the reason equals that of the preceding change
	historyBy                  // the requester (by) equals that of the preceding change
	historyMoved               // the change has a migration id
	historyEnded               // the previous owner's process had ended
)

func appendString(b []byte, v string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

func appendBytes(b, v []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

func (n *names) appendOwner(b []byte, o owner) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, n.internWorker(o.worker)), o.incarnation)
}

// pack appends the packed form of the row. Derived fields are omitted.
func (r *row) pack(b []byte, n *names) []byte {
	b = append(b, byte(len(r.id))) // at most wire.SessionIDBytesMax, which a byte holds
	b = append(b, r.id...)
	b = appendBytes(b, r.secretHash)
	b = appendBytes(b, r.nonce)
	b = appendString(b, r.identity)
	b = appendBytes(b, r.address)
	b = n.appendOwner(b, r.owner)
	shared := uint64(0)
	if r.shared {
		shared = 1
	}
	for _, v := range [...]uint64{
		shared, r.ttlUS, r.openDeadlineUS, r.epoch, r.attachHigh, r.expiresUS, r.pushNext, r.change, r.migration, r.suspectsNumber,
		r.firstEpoch, r.secretVersion, uint64(r.stateVersion), uint64(r.recovery), r.opened.generation, r.opened.record,
	} {
		b = binary.AppendUvarint(b, v)
	}
	b = appendBytes(b, r.suspects)
	b = binary.AppendUvarint(b, uint64(len(r.state)))
	for i := range r.state {
		b = appendString(b, r.state[i].key)
		b = appendBytes(b, r.state[i].value)
	}
	b = binary.AppendUvarint(b, uint64(len(r.windows)))
	for i := range r.windows {
		b = r.windows[i].pack(b)
	}
	b = binary.AppendUvarint(b, uint64(len(r.outbox)))
	for i := range r.outbox {
		b = binary.AppendUvarint(b, r.outbox[i].seq)
		b = appendBytes(b, r.outbox[i].payload)
	}
	b = binary.AppendUvarint(b, uint64(len(r.history)))
	before := &ownerChange{}
	for i := range r.history {
		b = r.history[i].pack(b, r.owner, before, n)
		before = &r.history[i]
	}
	b = binary.AppendUvarint(b, uint64(asInt(r.closing)))
	return packMessages(packMessages(b, r.timers), r.members)
}

func packMessages[M proto.Message](b []byte, list []M) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, m := range list {
		b = appendMessage(binary.AppendUvarint(b, uint64(proto.Size(m))), m)
	}
	return b
}

// unpackMessages is the inverse of packMessages.
func unpackMessages[T any, M interface {
	*T
	proto.Message
}](u *unpacker) (list []M) {
	for range u.uint() {
		m := M(new(T))
		_ = proto.Unmarshal(u.bytes(), m) // packMessages wrote it
		list = append(list, m)
	}
	return list
}

func (w *window) pack(b []byte) []byte {
	b = appendString(b, w.client)
	b = appendString(b, w.identity)
	for _, v := range [...]uint64{w.last, w.ack, w.pushAck, w.attached, uint64(len(w.replies))} {
		b = binary.AppendUvarint(b, v)
	}
	for i := range w.replies {
		p := &w.replies[i]
		b = binary.AppendUvarint(b, p.seq)
		b = binary.AppendVarint(b, int64(p.code))
		b = appendString(b, p.message)
		b = appendBytes(b, p.payload)
		b = binary.BigEndian.AppendUint64(b, p.digest)
	}
	return b
}

func (c *ownerChange) pack(b []byte, current owner, before *ownerChange, n *names) []byte {
	flags := byte(0)
	note := func(flag byte, is bool) {
		if is {
			flags |= flag
		}
	}
	note(historyOwned, c.owner == current)
	note(historyOpened, c.reason == reasonOpened)
	note(historyFollows, c.from == before.owner.worker)
	note(historyReason, c.reason == before.reason)
	note(historyBy, c.by == before.by)
	note(historyMoved, c.migration != 0)
	note(historyEnded, c.processEnded)
	b = append(b, flags)
	if flags&historyOwned == 0 {
		b = n.appendOwner(b, c.owner)
	}
	if flags&(historyOpened|historyReason) == 0 {
		b = appendString(b, c.reason)
	}
	if flags&historyFollows == 0 {
		b = binary.AppendUvarint(b, n.internWorker(c.from))
	}
	if flags&historyBy == 0 {
		b = appendString(b, c.by)
	}
	if flags&historyMoved != 0 {
		b = binary.AppendVarint(b, int64(CommandPosition(c.index, 0)-c.migration))
	}
	b = binary.AppendVarint(b, c.wallUS-before.wallUS)
	b = binary.AppendVarint(b, int64(c.epoch-before.epoch))
	b = binary.AppendVarint(b, int64(c.index-before.index))
	return binary.AppendUvarint(b, c.pauseUS)
}

// unpacker reads the fields of a packed row in order. The strings that it returns share
// the packed row's memory.
type unpacker struct {
	b     string
	names []string
	// scratch, if set, is a copy of the packed row. Returned byte slices then point
	// into it, so the caller must not retain any part of the row.
	scratch []byte
}

func (u *unpacker) uint() (v uint64) {
	for shift := 0; ; shift += 7 {
		c := u.b[0]
		u.b = u.b[1:]
		v |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return v
		}
	}
}

func (u *unpacker) int() int64 {
	v := u.uint()
	return int64(v>>1) ^ -int64(v&1)
}

func (u *unpacker) fixed64() (v uint64) {
	for i := range 8 {
		v = v<<8 | uint64(u.b[i])
	}
	u.b = u.b[8:]
	return v
}

func (u *unpacker) string() string { return u.takeBytes(int(u.uint())) }

func (u *unpacker) takeBytes(n int) string {
	v := u.b[:n]
	u.b = u.b[n:]
	return v
}

// bytes returns nil for an empty slice, as protobuf does.
func (u *unpacker) bytes() []byte {
	v := u.string()
	switch {
	case v == "":
		return nil
	case u.scratch != nil:
		end := len(u.scratch) - len(u.b)
		return u.scratch[end-len(v) : end]
	}
	return []byte(v)
}

func (u *unpacker) worker() string { return u.names[u.uint()] }

func (u *unpacker) owner() owner { return owner{u.worker(), u.uint()} }

// unpackRow is the inverse of pack. It leaves the row's hashes zero, because only a change
// needs them; rehashAll computes them then.
func unpackRow(packed string, workers []string) *row {
	r := &row{gen: genUnpacked}
	r.unpack(unpacker{b: packed, names: workers})
	return r
}

// scanner unpacks rows one after the other into reused memory.
type scanner struct {
	names []string
	r     row
	bytes []byte
}

// unpackSlot returns the row in a slot. It is valid until the next call.
func (c *scanner) unpackSlot(e slot) *row {
	if e.live != nil {
		return e.live
	}
	c.bytes = append(c.bytes[:0], e.packed...)
	r := &c.r
	*r = row{gen: genUnpacked, state: r.state, windows: r.windows, outbox: r.outbox, history: r.history}
	r.unpack(unpacker{b: e.packed, names: c.names, scratch: c.bytes})
	return r
}

// resizeSlice returns a slice of n elements, reusing s; their content is undefined.
func resizeSlice[T any](s []T, n uint64) []T {
	if uint64(cap(s)) < n {
		return make([]T, n)
	}
	return s[:n]
}

func (r *row) unpack(u unpacker) {
	r.bytes = wire.SessionBytesFixed
	r.id = u.takeBytes(int(u.takeBytes(1)[0]))
	if u.scratch == nil {
		r.id = strings.Clone(r.id) // so that holders of the id do not retain the whole packed row
	}
	r.chargeBytes(len(r.id))
	r.secretHash = u.bytes()
	r.nonce = u.bytes()
	r.identity, r.address = u.string(), u.bytes()
	r.chargeBytes(len(r.identity) + len(r.address))
	r.owner = u.owner()
	r.shared = u.uint() == 1
	r.ttlUS = u.uint()
	r.openDeadlineUS = u.uint()
	r.epoch = u.uint()
	r.attachHigh = u.uint()
	r.expiresUS = u.uint()
	r.pushNext = u.uint()
	r.change = u.uint()
	r.migration = u.uint()
	r.suspectsNumber = u.uint()
	r.firstEpoch, r.secretVersion, r.stateVersion = u.uint(), u.uint(), uint32(u.uint())
	r.recovery, r.opened = uint32(u.uint()), slotVersion{u.uint(), u.uint()}
	r.suspects = u.bytes()
	r.state = resizeSlice(r.state, u.uint())
	for i := range r.state {
		e := &r.state[i]
		e.key, e.value = u.string(), u.bytes()
		r.stateBytes += EntryBytes(e.key, e.value)
	}
	r.windows = resizeSlice(r.windows, u.uint())
	for i := range r.windows {
		r.unpackWindow(&u, &r.windows[i])
	}
	r.outbox = resizeSlice(r.outbox, u.uint())
	for i := range r.outbox {
		p := &r.outbox[i]
		p.seq, p.payload = u.uint(), u.bytes()
		r.outboxBytes += len(p.payload)
		r.chargeBytes(pushCharge(p.payload))
	}
	r.history = resizeSlice(r.history, u.uint())
	before := &ownerChange{}
	for i := range r.history {
		r.history[i].unpack(&u, r.owner, before)
		before = &r.history[i]
	}
	r.closing = u.uint() == 1
	r.timers, r.members = unpackMessages[wire.Timer](&u), unpackMessages[wire.Member](&u)
	for _, t := range r.timers {
		r.stateBytes += TimerBytes(t)
	}
	for _, m := range r.members {
		r.chargeBytes(memberBytes(m))
	}
	r.chargeBytes(r.stateBytes)
}

func (r *row) unpackWindow(u *unpacker, w *window) {
	w.client, w.identity = u.string(), u.string()
	w.last, w.ack, w.pushAck, w.attached = u.uint(), u.uint(), u.uint(), u.uint()
	r.chargeBytes(windowBytes(w))
	w.replies = resizeSlice(w.replies, u.uint())
	for i := range w.replies {
		p := &w.replies[i]
		p.seq = u.uint()
		p.code = wire.Code(u.int())
		p.message, p.payload = u.string(), u.bytes()
		p.digest = u.fixed64()
		r.replyCount++
		r.replyBytes += p.size()
		r.chargeBytes(replyCharge(p))
	}
}

func (c *ownerChange) unpack(u *unpacker, current owner, before *ownerChange) {
	flags := u.takeBytes(1)[0]
	c.owner, c.from, c.by, c.migration = current, before.owner.worker, before.by, 0
	c.processEnded = flags&historyEnded != 0
	if flags&historyOwned == 0 {
		c.owner = u.owner()
	}
	switch {
	case flags&historyOpened != 0:
		c.reason = reasonOpened
	case flags&historyReason != 0:
		c.reason = before.reason
	default:
		c.reason = u.string()
	}
	if flags&historyFollows == 0 {
		c.from = u.worker()
	}
	if flags&historyBy == 0 {
		c.by = u.string()
	}
	behind := int64(0)
	if flags&historyMoved != 0 {
		behind = u.int()
	}
	c.wallUS = before.wallUS + u.int()
	c.epoch, c.index = before.epoch+uint64(u.int()), before.index+uint64(u.int())
	if flags&historyMoved != 0 {
		c.migration = CommandPosition(c.index, 0) - uint64(behind)
	}
	c.pauseUS = u.uint()
}

// rehashAll computes the hashes of an unpacked row before it is changed.
func (r *row) rehashAll(h *hasher) {
	r.seed = xxhash.Sum64String(r.id)
	r.parts = 0
	for i := range r.state {
		e := &r.state[i]
		e.sum = h.hashEntry(r, e.key, e.value)
		r.replacePartHash(0, e.sum)
	}
	for i := range r.windows {
		w := &r.windows[i]
		w.sum = h.hashWindow(r, w)
		r.replacePartHash(0, w.sum)
		for j := range w.replies {
			p := &w.replies[j]
			p.sum = h.hashReply(r, w.client, p)
			r.replacePartHash(0, p.sum)
		}
	}
	for i := range r.outbox {
		p := &r.outbox[i]
		p.sum = h.hashPush(r, p.seq, p.payload)
		r.replacePartHash(0, p.sum)
	}
	for i := range r.history {
		c := &r.history[i]
		c.sum = h.hashOwnerChange(r, c)
		r.replacePartHash(0, c.sum)
	}
	for _, t := range r.timers {
		r.replacePartHash(0, hashPart(tagTimer, r, t))
	}
	for _, m := range r.members {
		r.replacePartHash(0, hashPart(tagMember, r, m))
	}
	r.hash = h.hashRow(r)
}
