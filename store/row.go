package store

import (
	"slices"
	"sort"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// owner names one incarnation of one worker.
type owner struct {
	worker      string
	incarnation uint64
}

func ownerOf(o *wire.Owner) owner { return owner{o.GetWorker(), o.GetIncarnation()} }

func (o owner) proto() *wire.Owner {
	return &wire.Owner{Worker: o.worker, Incarnation: o.incarnation}
}

// attachment records that a client instance is attached. The owner numbers the attachments of
// its epoch in rising order (S7).
type attachment struct {
	number uint64
	client string
}

// entry is one key and value of a session's state. value is never modified.
type entry struct {
	key   string
	value []byte
	sum   uint64
}

type cachedReply struct {
	seq     uint64
	code    wire.Code
	message string
	payload []byte
	digest  uint64
	sum     uint64
}

func (p *cachedReply) proto() *wire.Reply {
	return &wire.Reply{Seq: p.seq, Code: p.code, Message: p.message, Payload: p.payload}
}

func (p *cachedReply) size() int { return len(p.message) + len(p.payload) }

// window is the deduplication window of one client instance: it keeps the replies that the
// client has not acknowledged, so that a retried request is answered without being applied
// again. Invariant: replies are sorted by seq, all in [ack, last]. For a node's calls, last is
// the highest seq applied.
type window struct {
	client   string
	last     uint64 // seq of the last applied call
	ack      uint64 // the client has received all replies below this seq
	pushAck  uint64
	attached uint64 // log position of the client's last Attach
	identity string
	replies  []cachedReply
	sum      uint64 // hash of the window without its replies
}

type push struct {
	seq     uint64
	payload []byte
	sum     uint64
}

type ownerChange struct {
	epoch        uint64
	owner        owner
	from         string
	index        uint64
	wallUS       int64
	reason       string
	by           string
	migration    uint64
	pauseUS      uint64
	processEnded bool // the previous owner was lost because its process ended
	sum          uint64
}

// row is the replicated record of a session. Its slices are modified in place only while gen
// equals Store.gen, that is, while no snapshot shares the row. Strings and byte slices are
// immutable and shared.
type row struct {
	gen  uint64
	seed uint64 // hash of the id, mixed into the hash of each entry, window, push and so on

	id             string
	secretHash     []byte
	ttlUS          uint64
	shared         bool
	stateVersion   uint32 // at most the owner's (S13)
	identity       string // identity of the client that opened the session
	address        []byte // network address of the client that opened the session
	nonce          []byte
	openDeadlineUS uint64
	owner          owner
	epoch          uint64
	// attachments is sorted by number. Invariant: each attached client has a window,
	// and expiresUS is 0 exactly while isInUse (S8).
	attachments []attachment
	attachHigh  uint64
	expiresUS   uint64
	state       []entry        // sorted by key
	windows     []window       // sorted by client
	outbox      []push         // sorted by seq
	timers      []*wire.Timer  // sorted by id
	members     []*wire.Member // sorted by id
	closing     bool           // a handler has closed the session
	pushNext    uint64
	change      uint64        // change position: log position of the last command that changed the row
	history     []ownerChange // oldest first
	// migration is the id of the migration in phase BEGUN, or 0 (H3).
	migration uint64
	bytes     uint64
	// suspects and suspectsNumber are those of the last NoteRun. suspects is opaque.
	suspects       []byte
	suspectsNumber uint64
	// firstEpoch is the epoch in which the session was opened, and secretVersion how often its
	// secret was replaced.
	firstEpoch, secretVersion uint64
	recovery                  uint32      // see wire.Life
	opened                    slotVersion // of its slot at its Open

	// Cached totals of the fields above, for cheap limit checks.
	stateBytes  int // size of state and timers
	replyCount  int
	replyBytes  int
	outboxBytes int

	parts uint64 // xor of the sums of state, windows, replies, outbox, timers, members, history
	hash  uint64 // hash of the whole row, as included in Store.sum
}

// rowWithID returns the search key for a session id.
func rowWithID(id string) *row { return &row{id: id} }

func newRow(id string) *row {
	return &row{id: id, seed: xxhash.Sum64String(id), bytes: wire.SessionBytesFixed, pushNext: 1}
}

// clone copies the row and all slices that are modified in place.
func (r *row) clone(gen uint64) *row {
	c := *r
	c.gen = gen
	c.attachments = slices.Clone(r.attachments)
	c.state = slices.Clone(r.state)
	c.windows = slices.Clone(r.windows)
	for i := range c.windows {
		c.windows[i].replies = slices.Clone(c.windows[i].replies)
	}
	c.outbox = slices.Clone(r.outbox)
	c.timers = slices.Clone(r.timers)
	c.members = slices.Clone(r.members)
	c.history = slices.Clone(r.history)
	return &c
}

// releaseSpareCapacity releases spare capacity that a detached session does not need.
func (r *row) releaseSpareCapacity() {
	r.attachments = nil
	for i := range r.windows {
		r.windows[i].replies = trimCapacity(r.windows[i].replies)
	}
	r.outbox = trimCapacity(r.outbox)
}

// trimCapacity returns s without spare capacity, copying it if necessary.
func trimCapacity[T any](s []T) []T {
	if len(s) == cap(s) {
		return s
	}
	return append([]T(nil), s...)
}

func (r *row) hasAttachedClient() bool { return len(r.attachments) > 0 }

// isInUse reports whether the session has a client, or work for its owner. Its TTL does not run then.
func (r *row) isInUse() bool {
	return r.hasAttachedClient() || len(r.timers) > 0 || len(r.members) > 0 || r.closing
}

// resetTTL starts the TTL at log time fromUS, or stops it if the session is in use (S8).
func (r *row) resetTTL(fromUS uint64) {
	r.expiresUS = 0
	if !r.isInUse() {
		r.expiresUS = saturatingAdd(fromUS, r.ttlUS)
	}
}

func (r *row) attachmentOf(client string) (int, bool) {
	for i := range r.attachments {
		if r.attachments[i].client == client {
			return i, true
		}
	}
	return 0, false
}

func (r *row) isAttached(client string) bool {
	_, ok := r.attachmentOf(client)
	return ok
}

func (r *row) findWindow(client string) (int, bool) {
	return slices.BinarySearchFunc(r.windows, client, func(w window, c string) int {
		return strings.Compare(w.client, c)
	})
}

// window returns the client's deduplication window, or nil. The caller must not modify it.
func (r *row) window(client string) *window {
	if i, ok := r.findWindow(client); ok {
		return &r.windows[i]
	}
	return nil
}

func (r *row) findEntry(key string) (int, bool) {
	return slices.BinarySearchFunc(r.state, key, func(e entry, k string) int {
		return strings.Compare(e.key, k)
	})
}

func (w *window) findReply(seq uint64) (int, bool) {
	i := sort.Search(len(w.replies), func(i int) bool { return w.replies[i].seq >= seq })
	return i, i < len(w.replies) && w.replies[i].seq == seq
}

// The charges for the parts of a row, against limits and the byte budget. The overhead
// covers the bookkeeping of small parts.

// EntryBytes returns the bytes that a key and its value count towards
// wire.StateBytesMax and the byte budget.
func EntryBytes(key string, value []byte) int {
	return len(key) + len(value) + wire.EntryOverheadBytes
}

func windowBytes(w *window) int                  { return len(w.client) + len(w.identity) + wire.EntryOverheadBytes }
func replyCharge(p *cachedReply) int             { return p.size() + wire.EntryOverheadBytes }
func pushCharge(payload []byte) int              { return len(payload) + wire.EntryOverheadBytes }
func (r *row) chargeBytes(n int)                 { r.bytes += uint64(n) }
func (r *row) releaseBytes(n int)                { r.bytes -= uint64(n) }
func (r *row) replacePartHash(old, fresh uint64) { r.parts ^= old ^ fresh }

// The methods below modify a row that beginRowEdit returned, and keep its hashes and sizes up
// to date.

// setEntries applies changes, which must be sorted by key and unique.
func (r *row) setEntries(h *hasher, changes []*wire.Change) {
	const mergeFrom = 8 // from this size, one merge is cheaper than shifting the slice for each change
	if len(changes) < mergeFrom {
		for _, c := range changes {
			i, ok := r.findEntry(c.GetKey())
			if ok {
				r.dropEntry(&r.state[i])
			}
			switch {
			case c.GetDelete() && ok:
				r.state = slices.Delete(r.state, i, i+1)
			case c.GetDelete():
			case ok:
				r.state[i] = r.newEntry(h, c)
			default:
				r.state = slices.Insert(r.state, i, r.newEntry(h, c))
			}
		}
		return
	}
	merged := make([]entry, 0, len(r.state)+len(changes))
	i := 0
	for _, c := range changes {
		for i < len(r.state) && r.state[i].key < c.GetKey() {
			merged = append(merged, r.state[i])
			i++
		}
		if i < len(r.state) && r.state[i].key == c.GetKey() {
			r.dropEntry(&r.state[i])
			i++
		}
		if !c.GetDelete() {
			merged = append(merged, r.newEntry(h, c))
		}
	}
	r.state = append(merged, r.state[i:]...)
}

func (r *row) newEntry(h *hasher, c *wire.Change) entry {
	e := entry{key: c.GetKey(), value: c.GetValue()}
	e.sum = h.hashEntry(r, e.key, e.value)
	n := EntryBytes(e.key, e.value)
	r.stateBytes += n
	r.chargeBytes(n)
	r.replacePartHash(0, e.sum)
	return e
}

func (r *row) dropEntry(e *entry) {
	n := EntryBytes(e.key, e.value)
	r.stateBytes -= n
	r.releaseBytes(n)
	r.replacePartHash(e.sum, 0)
}

// addWindow adds a client's deduplication window to the row, and updates the row's hash and
// size. The client must not have a window yet.
func (r *row) addWindow(h *hasher, w window) *window {
	w.sum = h.hashWindow(r, &w)
	r.chargeBytes(windowBytes(&w))
	r.replacePartHash(0, w.sum)
	i, _ := r.findWindow(w.client)
	r.windows = slices.Insert(r.windows, i, w)
	return &r.windows[i]
}

// dropWindow removes a client's deduplication window. The client's next request then fails
// with CLIENT_GONE.
func (r *row) dropWindow(client string) {
	i, ok := r.findWindow(client)
	if !ok {
		return
	}
	w := &r.windows[i]
	r.dropReplies(w, len(w.replies))
	r.releaseBytes(windowBytes(w))
	r.replacePartHash(w.sum, 0)
	r.windows = slices.Delete(r.windows, i, i+1)
}

// rehashWindow updates the window's own hash after its fields changed.
func (r *row) rehashWindow(h *hasher, w *window) {
	sum := h.hashWindow(r, w)
	r.replacePartHash(w.sum, sum)
	w.sum = sum
}

func (r *row) addReply(h *hasher, w *window, p cachedReply) {
	p.sum = h.hashReply(r, w.client, &p)
	r.replyCount++
	r.replyBytes += p.size()
	r.chargeBytes(replyCharge(&p))
	r.replacePartHash(0, p.sum)
	i, _ := w.findReply(p.seq)
	w.replies = slices.Insert(w.replies, i, p)
}

// trimReplies drops the replies below ack.
func (r *row) trimReplies(w *window, ack uint64) {
	n, _ := w.findReply(ack)
	r.dropReplies(w, n)
}

// dropReplies drops the first n replies.
func (r *row) dropReplies(w *window, n int) {
	for i := range w.replies[:n] {
		p := &w.replies[i]
		r.replyCount--
		r.replyBytes -= p.size()
		r.releaseBytes(replyCharge(p))
		r.replacePartHash(p.sum, 0)
	}
	w.replies = slices.Delete(w.replies, 0, n)
}

func (r *row) addPush(h *hasher, payload []byte) {
	r.appendPush(h, r.pushNext, payload)
	r.pushNext++
}

func (r *row) appendPush(h *hasher, seq uint64, payload []byte) {
	p := push{seq: seq, payload: payload}
	p.sum = h.hashPush(r, p.seq, p.payload)
	r.outboxBytes += len(payload)
	r.chargeBytes(pushCharge(payload))
	r.replacePartHash(0, p.sum)
	r.outbox = append(r.outbox, p)
}

// trimOutbox drops the pushes up to seq floor.
func (r *row) trimOutbox(floor uint64) {
	n := r.countPushesUpTo(floor)
	for i := range r.outbox[:n] {
		p := &r.outbox[i]
		r.outboxBytes -= len(p.payload)
		r.releaseBytes(pushCharge(p.payload))
		r.replacePartHash(p.sum, 0)
	}
	r.outbox = slices.Delete(r.outbox, 0, n)
}

func (r *row) countPushesUpTo(floor uint64) int {
	return sort.Search(len(r.outbox), func(i int) bool { return r.outbox[i].seq > floor })
}

// addHistory records a change of owner, dropping the oldest record at the limit.
func (r *row) addHistory(h *hasher, c ownerChange) {
	if len(r.history) >= wire.HistoryMax {
		r.replacePartHash(r.history[0].sum, 0)
		r.history = slices.Delete(r.history, 0, 1)
	}
	c.sum = h.hashOwnerChange(r, &c)
	r.replacePartHash(0, c.sum)
	r.history = append(r.history, c)
}
