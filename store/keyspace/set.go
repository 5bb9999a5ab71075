package keyspace

import "github.com/baton-cluster/baton/internal/wire"

// runSIsMember checks which of the operation's arguments are members of the set. The reply has an item for each
// argument: an empty value for a member, and None otherwise.
func (e *eval) runSIsMember(op *wire.KeyOp) *wire.KeyReply { return e.fieldValues(op, kindSet) }

func (e *eval) runSRem(op *wire.KeyOp) *wire.KeyReply { return e.deleteFields(op, kindSet) }

// runSAdd implements SADD, and returns the number of members that it has added.
func (e *eval) runSAdd(op *wire.KeyOp) *wire.KeyReply {
	given := make([]field, 0, len(op.GetArgs()))
	named := make(map[string]bool, len(op.GetArgs()))
	for _, b := range op.GetArgs() {
		if name := string(b); !named[name] {
			named[name] = true
			given = append(given, field{name: name})
		}
	}
	return e.setFields(op, kindSet, given)
}

func (e *eval) runSMembers(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	if f.ok && f.kind != kindSet {
		return badRequestReply(WrongType)
	}
	return e.membersReply(f.value, f.count)
}

// membersReply returns a reply with one item for each of the count fields in packed. An item's value is the member, and
// its number is the member's score, or 0 if the key is not a sorted set.
func (e *eval) membersReply(packed string, count int) *wire.KeyReply {
	reply, rest := e.newItemsReply(count, packed)
	for _, item := range reply.GetItems() {
		var score []byte
		item.Value, rest = cutBytes(rest)
		score, rest = cutBytes(rest)
		item.Number = scoreNumber(string(score))
	}
	return reply
}

// skipFields returns the packed fields after the first n.
func skipFields(packed string, n int) string {
	for range n {
		_, packed, _ = cutField(packed)
	}
	return packed
}

// runSPop removes consecutive members and returns them. All replicas must remove the same members, so
// the gateway chooses the random start position.
func (e *eval) runSPop(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case f.ok && f.kind != kindSet:
		return badRequestReply(WrongType)
	case f.value == "" || op.GetFlags() == 0 || op.GetNumber() < 0:
		return &wire.KeyReply{}
	case !e.write:
		return needsWriteReply()
	}
	e.spendWork(2*f.count*workField + len(f.value))
	tail := skipFields(f.value, int(op.GetNumber()%int64(f.count)))
	rotated := tail + f.value[:len(f.value)-len(tail)]
	count := min(int(op.GetFlags()), f.count)
	i := f.item
	i.value, i.count = skipFields(rotated, count), f.count-count
	reply := e.membersReply(rotated[:len(rotated)-len(i.value)], count)
	if i.count == 0 {
		e.runDel(op)
	} else {
		e.storeItem(i, f)
	}
	return reply
}
