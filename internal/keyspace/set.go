package keyspace

import "github.com/baton-cluster/baton/internal/wire"

// sismember returns an empty value for each member that exists.
func (e *eval) sismember(op *wire.KeyOp) *wire.KeyReply { return e.fieldValues(op, kindSet) }

func (e *eval) srem(op *wire.KeyOp) *wire.KeyReply { return e.deleteFields(op, kindSet) }

// sadd returns how many members are new.
func (e *eval) sadd(op *wire.KeyOp) *wire.KeyReply {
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

func (e *eval) smembers(op *wire.KeyOp) *wire.KeyReply {
	f := e.find(op.GetKey())
	if f.ok && f.kind != kindSet {
		return badRequest(WrongType)
	}
	return e.members(f.value, f.count)
}

// members returns the names of count packed fields. Each item's number is the member's score.
func (e *eval) members(packed string, count int) *wire.KeyReply {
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

// spop removes consecutive members and returns them. All replicas must remove the same members, so
// the gateway chooses the random start position.
func (e *eval) spop(op *wire.KeyOp) *wire.KeyReply {
	f := e.find(op.GetKey())
	switch {
	case f.ok && f.kind != kindSet:
		return badRequest(WrongType)
	case f.value == "" || op.GetFlags() == 0 || op.GetNumber() < 0:
		return &wire.KeyReply{}
	case !e.write:
		return mustWrite()
	}
	e.spend(2*f.count*workField + len(f.value))
	tail := skipFields(f.value, int(op.GetNumber()%int64(f.count)))
	rotated := tail + f.value[:len(f.value)-len(tail)]
	count := min(int(op.GetFlags()), f.count)
	i := f.item
	i.value, i.count = skipFields(rotated, count), f.count-count
	reply := e.members(rotated[:len(rotated)-len(i.value)], count)
	if i.count == 0 {
		e.del(op)
	} else {
		e.store(i, f)
	}
	return reply
}
