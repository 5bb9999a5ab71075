package keyspace

import (
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// A list is stored as fields without values, whose names may repeat. A sorted set is stored as a
// hash of scores, ordered by score and then by name.

// Flags of operations on lists and sorted sets; see wire.KeyOp.
const (
	RangeCount   = 1 // return only the number of elements
	RangeKeep    = 2 // remove all but the range
	rangeReverse = 4

	PushFirst   = 1 // insert before the other elements
	RankReverse = 1 // count from the highest score

	ScoreAbsent  = 1  // only if the member does not exist
	ScorePresent = 2  // only if it exists
	ScoreGreater = 4  // only if its score increases
	ScoreLess    = 8  // only if its score decreases
	ScoreChanged = 16 // return how many members are new or changed, not only how many are new
	ScoreAdd     = 32 // add to the score, and return the sum
)

// Range selects elements of a list or a sorted set. Min and Max filter by packed score; First and
// Last are inclusive, zero-based indexes into the result. Negative indexes count from the end.
type Range struct {
	First, Last int64
	Reverse     bool   // indexes count from the end, and the order is reversed
	Min, Max    []byte // empty: no bound
}

// Op returns an operation on the range.
func (r Range) Op(kind wire.KeyOpKind, key []byte, flags uint32) *wire.KeyOp {
	if r.Reverse {
		flags |= rangeReverse
	}
	return &wire.KeyOp{Kind: kind, Key: key, Flags: flags, Number: r.First, TtlUs: uint64(r.Last), Args: [][]byte{r.Min, r.Max}}
}

func rangeOf(op *wire.KeyOp) Range {
	r := Range{First: op.GetNumber(), Last: int64(op.GetTtlUs()), Reverse: op.GetFlags()&rangeReverse != 0}
	if len(op.GetArgs()) == 2 {
		r.Min, r.Max = op.GetArgs()[0], op.GetArgs()[1]
	}
	return r
}

// orderedFields returns a finder over the elements of the operation's key, in order. kind says whether the key must be
// a list or a sorted set, and ok is false if it holds another type. In a write, orderedFields also opens the key for
// changes, as e.open.
func (e *eval) orderedFields(op *wire.KeyOp, kind byte) (d *finder, ok bool) {
	if !e.write {
		f := e.findKey(op.GetKey())
		return e.finderFor(op.GetKey(), f), !f.ok || f.kind == kind
	}
	open, ok := e.openEdit(op.GetKey(), kind)
	if !ok {
		return nil, false
	}
	open.sortChangedMembers()
	return open.finder, true
}

// replaceOrderedFields replaces all elements of the list or sorted set that is open for changes with the elements of
// the given finder. If the key would exceed a size limit, the Redis budget or a quota, it changes nothing and returns
// the error code.
func (e *eval) replaceOrderedFields(by *finder) wire.Code {
	if code := e.chargeGrowth(e.open, len(by.packed)-e.open.size); code != wire.Code_OK {
		return code
	}
	e.open.finder, e.open.fields = by, by.packedFields
	return wire.Code_OK
}

// sortChangedMembers moves the changed members of a sorted set to their sorted positions.
func (d *edit) sortChangedMembers() {
	if d.kind != kindSorted || len(d.former)+len(d.fresh) == 0 {
		return
	}
	moved := slices.DeleteFunc(d.fresh, func(f field) bool { return f.gone })
	for name, packed := range d.former {
		if f, _, ok := cutField(packed); ok {
			moved = append(moved, f)
		}
		d.former[name] = ""
	}
	d.meter.spendWork(len(moved)*workSorted + d.packedFields*2*workField + d.size)
	slices.SortFunc(moved, compareFields)
	d.finder = &finder{meter: d.meter, packed: mergeSortedFields(d.repackChangedFields(), moved), packedFields: d.fields}
	d.former, d.fresh, d.places = map[string]string{}, nil, map[string]int{}
}

// workSorted is the CPU cost of sorting one member of a sorted set, in units of about a nanosecond.
const workSorted = 200

func compareFields(a, b field) int {
	if a.value != b.value {
		return strings.Compare(a.value, b.value)
	}
	return strings.Compare(a.name, b.name)
}

// mergeSortedFields merges added into packed. Both must be sorted.
func mergeSortedFields(packed string, added []field) string {
	var b strings.Builder
	for _, f := range added {
		rest := packed
		for rest != "" {
			next, behind, _ := cutField(rest)
			if compareFields(next, f) > 0 {
				break
			}
			rest = behind
		}
		b.WriteString(packed[:len(packed)-len(rest)])
		b.WriteString(joinFields([]field{f}))
		packed = rest
	}
	b.WriteString(packed)
	return b.String()
}

// fieldOffsets returns the offset of each field, followed by the end offset. The result is cached;
// otherwise a thousand operations on a large list would stall the cluster.
func (d *finder) fieldOffsets() []int32 {
	if d.begins == nil {
		d.meter.spendWork(d.packedFields * workField)
		d.begins = make([]int32, 0, d.packedFields+1)
		for at := 0; at < len(d.packed); {
			d.begins = append(d.begins, int32(at))
			f, _, _ := cutField(d.packed[at:])
			at += f.size()
		}
		d.begins = append(d.begins, int32(len(d.packed)))
	}
	return d.begins
}

// splice returns a new finder, in which the fields with the indexes [from, to) are replaced with the added fields. It
// does not change d.
func (d *finder) splice(from, to int, added []field) *finder {
	old := d.fieldOffsets()
	d.meter.spendWork(len(d.packed)/2 + 2*len(old))
	s := &finder{
		meter:        d.meter,
		packed:       d.packed[:old[from]] + joinFields(added) + d.packed[old[to]:],
		packedFields: d.packedFields + from - to + len(added),
	}
	s.begins = append(make([]int32, 0, len(old)+len(added)), old[:from]...)
	next := old[from]
	for _, f := range added {
		s.begins = append(s.begins, next)
		next += int32(f.size())
	}
	for _, begin := range old[to:] {
		s.begins = append(s.begins, begin-old[to]+next)
	}
	return s
}

// search returns the index of the first field for which reached is true. reached must also be true
// for all later fields.
func (d *finder) search(reached func(field) bool) int {
	places := d.fieldOffsets()
	return sort.Search(len(places)-1, func(i int) bool {
		f, _, _ := cutField(d.packed[places[i]:])
		return reached(f)
	})
}

// indexRange returns the half-open interval of indexes that r selects.
func (d *finder) indexRange(r Range) (from, to int) {
	to = len(d.fieldOffsets()) - 1
	if len(r.Min) > 0 {
		from = d.search(func(f field) bool { return f.value >= string(r.Min) })
	}
	if len(r.Max) > 0 {
		to = max(from, d.search(func(f field) bool { return f.value > string(r.Max) }))
	}
	n, first, last := int64(to-from), r.First, r.Last
	if first < 0 {
		first = max(first+n, 0)
	}
	if last < 0 {
		last += n
	}
	last = min(last, n-1)
	if first > last {
		return 0, 0
	}
	if r.Reverse {
		first, last = n-1-last, n-1-first
	}
	return from + int(first), from + int(last) + 1
}

func (e *eval) runLRange(op *wire.KeyOp) *wire.KeyReply { return e.readRange(op, kindList) }
func (e *eval) runZRange(op *wire.KeyOp) *wire.KeyReply { return e.readRange(op, kindSorted) }

func (e *eval) readRange(op *wire.KeyOp, kind byte) *wire.KeyReply {
	d, ok := e.orderedFields(op, kind)
	if !ok {
		return badRequestReply(WrongType)
	}
	from, to := d.indexRange(rangeOf(op))
	return e.fieldListReply(op, d.packed[d.fieldOffsets()[from]:d.fieldOffsets()[to]], to-from)
}

// fieldListReply builds the reply to an operation on a range of a list or sorted set. packed holds the selected
// elements, and count is their number. With the flag RangeCount the reply is only that number.
func (e *eval) fieldListReply(op *wire.KeyOp, packed string, count int) *wire.KeyReply {
	if op.GetFlags()&RangeCount != 0 {
		return numberReply(int64(count))
	}
	reply := e.membersReply(packed, count)
	if rangeOf(op).Reverse {
		slices.Reverse(reply.Items)
	}
	return reply
}

func (e *eval) runLCut(op *wire.KeyOp) *wire.KeyReply { return e.cutRange(op, kindList) }
func (e *eval) runZCut(op *wire.KeyOp) *wire.KeyReply { return e.cutRange(op, kindSorted) }

// cutRange removes a range, or all but the range, and returns the removed elements.
func (e *eval) cutRange(op *wire.KeyOp, kind byte) *wire.KeyReply {
	d, ok := e.orderedFields(op, kind)
	switch {
	case !ok:
		return badRequestReply(WrongType)
	case d.packed == "":
		return noneReply()
	}
	from, to := d.indexRange(rangeOf(op))
	places := d.fieldOffsets()
	gone, count := d.packed[places[from]:places[to]], to-from
	if op.GetFlags()&RangeKeep != 0 {
		e.spendWork(len(d.packed) - len(gone))
		gone, count = d.packed[:places[from]]+d.packed[places[to]:], len(places)-1-count
	}
	reply := e.fieldListReply(op, gone, count)
	switch {
	case gone == "" && op.GetFlags()&RangeKeep == 0: // as in Redis, WATCH notices each LTRIM
		return reply
	case !e.write:
		return needsWriteReply()
	}
	if op.GetFlags()&RangeKeep != 0 {
		d = d.splice(to, len(places)-1, nil)
		from, to = 0, from
	}
	e.replaceOrderedFields(d.splice(from, to, nil))
	return reply
}

// runLPush adds elements and returns the list's new length.
func (e *eval) runLPush(op *wire.KeyOp) *wire.KeyReply {
	d, ok := e.orderedFields(op, kindList)
	switch {
	case !ok:
		return badRequestReply(WrongType)
	case !e.write:
		return needsWriteReply()
	}
	added := make([]field, len(op.GetArgs()))
	for i, a := range op.GetArgs() {
		added[i].name = string(a)
	}
	place := len(d.fieldOffsets()) - 1
	if op.GetFlags()&PushFirst != 0 {
		slices.Reverse(added)
		place = 0
	}
	d = d.splice(place, place, added)
	if code := e.replaceOrderedFields(d); code != wire.Code_OK {
		return refusalReply(code)
	}
	return numberReply(int64(len(d.fieldOffsets()) - 1))
}

// runLRem removes elements that are equal to the argument, and returns how many.
func (e *eval) runLRem(op *wire.KeyOp) *wire.KeyReply {
	d, ok := e.orderedFields(op, kindList)
	if !ok {
		return badRequestReply(WrongType)
	}
	packed := d.packed
	e.spendWork(2*d.packedFields*workField + len(packed))
	var places []int // start and end offsets of the matching elements
	for rest := packed; rest != ""; {
		f, behind, _ := cutField(rest)
		if f.name == string(firstArg(op)) {
			places = append(places, len(packed)-len(rest), len(packed)-len(behind))
		}
		rest = behind
	}
	switch n := int(max(min(op.GetNumber(), wire.ValueBytesMax), -wire.ValueBytesMax)); {
	case n > 0:
		places = places[:min(2*n, len(places))]
	case n < 0:
		places = places[max(len(places)+2*n, 0):]
	}
	switch {
	case len(places) == 0:
		return numberReply(0)
	case !e.write:
		return needsWriteReply()
	}
	var b strings.Builder
	done := 0
	for i := 0; i < len(places); i += 2 {
		b.WriteString(packed[done:places[i]])
		done = places[i+1]
	}
	b.WriteString(packed[done:])
	e.replaceOrderedFields(&finder{meter: d.meter, packed: b.String(), packedFields: d.packedFields - len(places)/2})
	return numberReply(int64(len(places) / 2))
}

func (e *eval) runZRem(op *wire.KeyOp) *wire.KeyReply { return e.deleteFields(op, kindSorted) }

// runZAdd sets scores. It returns the number of new members, unless ScoreChanged or ScoreAdd is set.
func (e *eval) runZAdd(op *wire.KeyOp) *wire.KeyReply {
	args, flags := op.GetArgs(), op.GetFlags()
	if len(args) == 0 || len(args)%2 != 0 {
		return refusalReply(wire.Code_UNKNOWN_METHOD)
	}
	find, ok := e.fieldLookup(op.GetKey(), kindSorted, len(args)/2)
	if !ok {
		return badRequestReply(WrongType)
	}
	var given []field
	places := map[string]int{} // index in given, because a member may be named twice
	fresh, changed, last := int64(0), int64(0), noneReply()
	for i := 0; i < len(args); i += 2 {
		f := field{name: string(args[i+1]), value: string(args[i])}
		if len(f.value) != scoreBytes {
			return refusalReply(wire.Code_UNKNOWN_METHOD)
		}
		old, there := find(f.name)
		place, again := places[f.name]
		if again {
			old, there = given[place].value, true
		}
		failsNX := there && flags&ScoreAbsent != 0
		failsXX := !there && flags&ScorePresent != 0
		if failsNX || failsXX {
			continue
		}
		if there && flags&ScoreAdd != 0 {
			sum := unpackScore(old) + unpackScore(f.value)
			if math.IsNaN(sum) {
				return badRequestReply(NotANumber)
			}
			f.value = string(PackScore(sum))
		}
		failsGT := there && flags&ScoreGreater != 0 && f.value <= old
		failsLT := there && flags&ScoreLess != 0 && f.value >= old
		if failsGT || failsLT {
			continue
		}
		last = numberReply(scoreNumber(f.value))
		switch {
		case !there:
			fresh++
		case f.value != old:
			changed++
		}
		if again {
			given[place] = f
			continue
		}
		places[f.name] = len(given)
		given = append(given, f)
	}
	if r := e.setFields(op, kindSorted, given); r.GetCode() != wire.Code_OK {
		return r
	}
	switch {
	case flags&ScoreAdd != 0:
		return last
	case flags&ScoreChanged != 0:
		return numberReply(fresh + changed)
	}
	return numberReply(fresh)
}

func (e *eval) runZScore(op *wire.KeyOp) *wire.KeyReply {
	find, ok := e.fieldLookup(op.GetKey(), kindSorted, 1)
	if !ok {
		return badRequestReply(WrongType)
	}
	if score, ok := find(string(firstArg(op))); ok {
		return numberReply(scoreNumber(score))
	}
	return noneReply()
}

// runZRank returns the number of members that precede the given member.
func (e *eval) runZRank(op *wire.KeyOp) *wire.KeyReply {
	d, ok := e.orderedFields(op, kindSorted)
	if !ok {
		return badRequestReply(WrongType)
	}
	d.lookups++
	member := field{name: string(firstArg(op))}
	if member.value, ok = d.getField(member.name); !ok {
		return noneReply()
	}
	rank := d.search(func(f field) bool { return compareFields(f, member) >= 0 })
	if op.GetFlags()&RankReverse != 0 {
		rank = len(d.fieldOffsets()) - 2 - rank
	}
	return numberReply(int64(rank))
}

const scoreBytes = 8

// PackScore encodes a score so that the byte order of encoded scores is their numeric order.
func PackScore(score float64) []byte {
	if score == 0 {
		score = 0 // turn -0 into 0, so that both have the same encoding
	}
	bits := math.Float64bits(score)
	if bits>>63 == 0 {
		bits |= 1 << 63
	} else {
		bits = ^bits
	}
	return binary.BigEndian.AppendUint64(nil, bits)
}

func unpackScore(packed string) float64 {
	bits := uint64At(packed, 0)
	if bits>>63 == 0 {
		return math.Float64frombits(^bits)
	}
	return math.Float64frombits(bits &^ (1 << 63))
}

// scoreNumber converts a packed score to the form that a reply carries: the IEEE 754 bits of the score as an int64. It
// returns 0 for the empty string, because the elements of lists and plain sets have no score.
func scoreNumber(packed string) int64 {
	if packed == "" {
		return 0
	}
	return int64(math.Float64bits(unpackScore(packed)))
}
