package redis

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// membersHandler returns a handler that runs an operation on the key a[1] and the members a[2:].
func membersHandler(kind wire.KeyOpKind, reply func(*writer, *wire.KeyReply)) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: kind, Key: a[1], Args: a[2:]}, reply)
	}
}

func writeAllMembers(w *writer, r *wire.KeyReply) {
	w.writeSetHeader(len(r.GetItems()))
	for _, m := range r.GetItems() {
		w.writeBulk(m.GetValue())
	}
}

func writeIsMember(w *writer, r *wire.KeyReply) { writeOneIfPresent(w, r.GetItems()[0]) }

func writeAreMembers(w *writer, r *wire.KeyReply) {
	w.writeArrayHeader(len(r.GetItems()))
	for _, m := range r.GetItems() {
		writeOneIfPresent(w, m)
	}
}

func writeOneIfPresent(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.writeInteger(0)
		return
	}
	w.writeInteger(1)
}

func writeFirstMember(w *writer, r *wire.KeyReply) {
	if len(r.GetItems()) == 0 {
		w.writeNull()
		return
	}
	w.writeBulk(r.GetItems()[0].GetValue())
}

// parseMemberCount parses key [count]. Without a count the reply is one member.
func parseMemberCount(a [][]byte) (count uint32, one bool, err error) {
	if len(a) == 2 {
		return 1, true, nil
	}
	n, err := parseInteger(a[2])
	switch {
	case len(a) > 3:
		return 0, false, errSyntax
	case err != nil || n < 0:
		return 0, false, refusal("ERR value is out of range, must be positive")
	}
	return uint32(min(n, math.MaxUint32)), false, nil
}

func handleSPop(_ *conn, a [][]byte) (*task, error) {
	count, one, err := parseMemberCount(a)
	if err != nil {
		return nil, err
	}
	reply := writeAllMembers
	if one {
		reply = writeFirstMember
	}
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SPOP, Key: a[1], Flags: count, Number: rand.Int64()}, reply)
}

func handleSRandMember(_ *conn, a [][]byte) (*task, error) {
	if n, _ := parseInteger(a[len(a)-1]); len(a) == 3 && n < 0 {
		return nil, unsupported{"command:srandmember", "ERR a negative count is not supported"}
	}
	count, one, err := parseMemberCount(a)
	if err != nil {
		return nil, err
	}
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		all := r.GetItems()
		chosen := &wire.KeyReply{}
		for _, i := range rand.Perm(len(all))[:min(int64(count), int64(len(all)))] {
			chosen.Items = append(chosen.Items, all[i])
		}
		if one {
			writeFirstMember(w, chosen)
			return
		}
		writeValues(w, chosen)
	})
}

// scanMembersHandler returns a handler that replies with all members in one page, as Redis does
// for small sets. items is the number of reply items per member: 2 for a hash.
func scanMembersHandler(list wire.KeyOpKind, items int, reply func(*writer, *wire.KeyReply)) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		op, err := parseScan(a[2:])
		switch {
		case err != nil:
			return nil, err
		case len(op.GetArgs()) > 1:
			return nil, errSyntax
		}
		return opTask(every.Op(list, a[1], 0), func(w *writer, r *wire.KeyReply) {
			found, ok := filterMatching(string(op.GetArgs()[0]), r.GetItems(), items)
			if !ok {
				w.writeFailure(unsupported{limitPattern, "ERR the pattern is too long for a value of this size"})
				return
			}
			w.writeArrayHeader(2)
			w.writeBulkString("0")
			reply(w, &wire.KeyReply{Items: found})
		})
	}
}

// matchWorkMin and matchWorkPerByte bound the work of matching members in
// proportion to their size, for which the user has already been charged.
const matchWorkMin, matchWorkPerByte = 100_000, 32

// filterMatching returns the members that match a pattern. ok is false if that needs too much work.
func filterMatching(pattern string, members []*wire.KeyReply, items int) (found []*wire.KeyReply, ok bool) {
	left := matchWorkMin + 2*repliesBytes(members)
	for m := range slices.Chunk(members, items) {
		name := string(m[0].GetValue())
		if left += matchWorkPerByte*len(name) - keyspace.MatchGlobWork(pattern, name); left < 0 {
			return nil, false
		}
		if keyspace.MatchGlob(pattern, name) {
			found = append(found, m...)
		}
	}
	return found, true
}
