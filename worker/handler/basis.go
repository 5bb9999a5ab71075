package handler

import (
	"context"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// A Basis remembers at most so many reads, whose keys have at most so many bytes together.
const (
	basisReadsMax = 32
	basisBytesMax = 1 << 10
)

type readKind uint8

const (
	readOfRows readKind = iota // keys, items or the sizes of collections
	readOfMembers
	readOfTask
	readOfTaskList
)

// recordedRead is a read in a form that can be compared and repeated. The other fields are those of wire.Read. For a task,
// collection is its name.
type recordedRead struct {
	kind                           readKind
	collection, key, prefix, after string
	limit                          uint32
	isList, isReverse              bool
}

// Reads records what a hook reads of its session. The zero value is ready to use, and a nil *Reads records nothing.
type Reads struct {
	mu         sync.Mutex
	list       []recordedRead
	bytes      int
	isTooLarge bool
}

// AddKey records a read of one key.
func (r *Reads) AddKey(key string) { r.add(recordedRead{key: key}) }

// AddScan records a read of the keys that begin with prefix, and are greater than after.
func (r *Reads) AddScan(prefix, after string) {
	r.add(recordedRead{prefix: prefix, after: after, limit: 1})
}

func (r *Reads) addRows(q *wire.Read) {
	if r != nil {
		r.add(
			recordedRead{readOfRows, q.GetCollection(), q.GetKey(), q.GetPrefix(), q.GetAfter(), q.GetLimit(), q.GetList(), q.GetReverse()},
		)
	}
}

func (r *Reads) add(read recordedRead) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isTooLarge || slices.Contains(r.list, read) {
		return
	}
	r.list = append(r.list, read)
	r.bytes += len(read.collection) + len(read.key) + len(read.prefix) + len(read.after)
	r.isTooLarge = len(r.list) > basisReadsMax || r.bytes > basisBytesMax
}

// Recording returns a view of the same state that records its reads in r.
func (v *View) Recording(r *Reads) *View {
	return &View{tx: v.tx, guard: v.guard, state: v.state, label: v.label, req: v.req, hook: v.hook, recorded: r}
}

// ForHook returns a view of the same state for a hook that runs before a handler, with a request and limits of its own.
func (v *View) ForHook(ctx context.Context, r Request) *View {
	return &View{tx: v.tx, guard: v.guard, state: v.state, label: v.label, req: r, hook: ctx}
}

// Basis is what a hook has read, with a digest of what it has found. A hook that depends on nothing else gives the same
// result on any state in which its basis holds. The zero value never holds. A Basis means nothing to another process.
type Basis struct {
	reads   []recordedRead
	digest  uint64
	isKnown bool
}

// digestSeed is secret, so that nobody can choose a value with the digest of another.
var digestSeed = maphash.MakeSeed()

// BasisIn returns the basis of a hook that has made these reads on the state of v.
func (r *Reads) BasisIn(v *View) Basis {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isTooLarge {
		return Basis{}
	}
	b := Basis{reads: slices.Clone(r.list)}
	b.digest, b.isKnown = v.digest(b.reads)
	return b
}

// HoldsIn reports whether the hook's reads would find the same in the state of v.
func (b Basis) HoldsIn(v *View) bool {
	if !b.isKnown {
		return false
	}
	digest, ok := v.digest(b.reads)
	return ok && digest == b.digest
}

// digest repeats reads, and hashes what they find. It reports false if one of them fails.
func (v *View) digest(reads []recordedRead) (sum uint64, ok bool) {
	mix := func(hash uint64) { sum = maphash.Comparable(digestSeed, [2]uint64{sum, hash}) }
	for i, r := range reads {
		mix(uint64(i))
		switch r.kind {
		case readOfMembers:
			for _, m := range v.Members() {
				mix(maphash.Comparable(digestSeed, m))
			}
		case readOfTask:
			p, exists := v.Task(r.collection, r.key)
			mix(maphash.Comparable(digestSeed, [...]any{exists, p.Attempts, p.Outputs, string(p.Checkpoint)}))
		case readOfTaskList:
			for _, id := range v.Tasks() {
				mix(maphash.Comparable(digestSeed, id))
			}
		default:
			if v.digestRows(r, mix) != nil {
				return 0, false
			}
		}
	}
	return sum, true
}

func (v *View) digestRows(r recordedRead, mix func(uint64)) error {
	page, err := v.Unbounded().Read(&wire.Read{
		Collection: r.collection, Key: r.key, Prefix: r.prefix, After: r.after, Limit: r.limit, List: r.isList, Reverse: r.isReverse,
	})
	for _, item := range page.GetItems() {
		mix(maphash.String(digestSeed, item.Key))
		mix(maphash.Bytes(digestSeed, item.Value))
	}
	for _, l := range page.GetCollections() {
		if r.collection == "" || r.collection == l.GetName() {
			mix(maphash.Comparable(digestSeed, [...]any{l.GetName(), l.GetCount(), l.GetLast()}))
		}
	}
	mix(maphash.Comparable(digestSeed, page.GetMore()))
	return err
}
