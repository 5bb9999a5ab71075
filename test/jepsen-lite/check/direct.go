package check

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// isValidUnitCounter reports whether ops is a linearizable history of a counter whose increments are all 1. The results
// fix the order, so it needs no search, which would be exponential in the number of slow reads.
func isValidUnitCounter(ops []history.Op) bool {
	var unknown []int64 // the times of their calls
	var answered []*history.Op
	values := map[*history.Op]int{}
	for i := range ops {
		op := &ops[i]
		value, err := strconv.Atoi(cmp.Or(op.Ret, "0"))
		switch {
		case dropped(op):
		case op.Kind != history.Get && (op.Kind != history.Incr || op.Arg != "1"):
			return false
		case op.Outcome == history.Unknown:
			unknown = append(unknown, op.Call)
		case err != nil || value < 0 || value > len(ops):
			return false
		default:
			answered, values[op] = append(answered, op), value
		}
	}
	rank := func(op *history.Op) int { // an increment comes before the reads of its result
		if op.Kind == history.Incr {
			return 2*values[op] - 1
		}
		return 2 * values[op]
	}
	slices.Sort(unknown)
	slices.SortFunc(answered, func(a, b *history.Op) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Call, b.Call)) })
	// Each operation takes effect as early as it can. The earliest unknown increments fill the gaps.
	sum, now := 0, int64(math.MinInt64)
	for _, op := range answered {
		before := rank(op) >> 1
		for ; sum < before && len(unknown) > 0; sum++ {
			now, unknown = max(now, unknown[0]), unknown[1:]
		}
		if now = max(now, op.Call); sum != before || now > op.Return {
			return false
		}
		sum = values[op]
	}
	return true
}

// isValidUniqueRegister is the same for reads and Puts of values that all differ. A Put and its reads take effect
// without another Put between them (Gibbons and Korach, "Testing shared memories", 1997).
func isValidUniqueRegister(ops []history.Op) bool {
	type zone struct{ put, lastCall, firstReturn int64 }
	const past, future = math.MinInt64 / 2, math.MaxInt64 / 2
	zones := map[string]*zone{"": {past, past, past}}
	for i := range ops {
		switch op := &ops[i]; {
		case dropped(op) || op.Kind == history.Get:
		case op.Kind != history.Put || zones[op.Arg] != nil:
			return false
		case op.Outcome == history.Unknown:
			zones[op.Arg] = &zone{op.Call, op.Call, future}
		default:
			zones[op.Arg] = &zone{op.Call, op.Call, op.Return}
		}
	}
	for i := range ops {
		if op := &ops[i]; op.Kind == history.Get && !dropped(op) {
			z := zones[op.Ret]
			if z == nil || op.Return < z.put {
				return false
			}
			z.lastCall, z.firstReturn = max(z.lastCall, op.Call), min(z.firstReturn, op.Return)
		}
	}
	// If any order of the zones is valid, that of their middles is.
	byMiddle := func(a, b *zone) int { return cmp.Compare(a.lastCall+a.firstReturn, b.lastCall+b.firstReturn) }
	now := int64(past)
	for _, z := range slices.SortedFunc(maps.Values(zones), byMiddle) {
		if now > z.firstReturn {
			return false
		}
		now = max(now, z.lastCall)
	}
	return true
}
