package check

import (
	"cmp"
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
	sum, now := 0, int64(-1<<63)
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
