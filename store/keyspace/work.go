package keyspace

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Work is counted in units of about a nanosecond of one processor. The count depends only on the
// operations and the table, so all replicas refuse the same writes.
const (
	// WorkMax bounds the work of one query or write. It suffices for any single operation on a
	// value of the largest size.
	WorkMax = 48_000_000

	workOp       = 500 // cost of each operation
	workArgument = 200 // cost of each argument, which may be inserted into several maps
	workItem     = 150 // cost of each item of a reply
	workIndex    = 80  // cost of adding a field to an index
	workKey      = 100 // cost of each key that a scan examines
	workField    = 8   // cost of skipping a field
	workReturned = 2   // cost of each byte of a reply; a stored byte costs 1
)

// answerBytes bounds the values in one answer, so that it fits a frame.
const answerBytes = 8 << 20

// meter counts the work of one query or write. Work is counted before it is done, and
// spendWork panics with overLimit instead of exceeding the limit; eval.runWithinWorkLimit
// recovers.
type meter struct {
	used, limit uint64
	returned    int // bytes of values
}

type overLimit struct{}

func newMeter(limit uint64) meter { return meter{limit: min(cmp.Or(limit, WorkMax), WorkMax)} }

func (m *meter) spendWork(work int) {
	if m.used += uint64(work); m.used > m.limit {
		panic(overLimit{})
	}
}

// spendReply accounts for a reply with the given number of items and bytes of values. Like spendWork it panics with
// overLimit if the work limit is exceeded, and also if the values of the whole answer exceed answerBytes.
func (m *meter) spendReply(items, bytes int) {
	if m.returned += bytes; m.returned > answerBytes {
		m.spendWork(WorkMax)
	}
	m.spendWork(items*workItem + bytes*workReturned)
}

// runWithinWorkLimit calls fn and reports whether it stayed within the limit of work.
func (e *eval) runWithinWorkLimit(fn func()) (ok bool) {
	defer func() {
		if p := recover(); p != nil && p != (overLimit{}) {
			panic(p)
		}
	}()
	fn()
	return true
}

// refuseAll returns an answer that refuses every operation with code.
func (e *eval) refuseAll(ops []*wire.KeyOp, code wire.Code) *wire.KeyAnswer {
	return &wire.KeyAnswer{Replies: slices.Repeat([]*wire.KeyReply{refusalReply(code)}, len(ops)), Work: e.used}
}

// RefusedForCost reports whether the operations were refused, without effect, because they exceeded
// their work limit.
func RefusedForCost(replies []*wire.KeyReply) bool {
	return len(replies) > 0 && replies[0].GetCode() == wire.Code_OVERLOADED
}

// DefaultWorkLimit returns a limit for the CPU cost of the given operations, in units of about a nanosecond. The limit
// suffices if the stored values are of ordinary size.
func DefaultWorkLimit(ops []*wire.KeyOp) uint64 {
	const perOp = 128_000
	work := 0
	for _, op := range ops {
		work += perOp + len(op.GetArgs())*workArgument
		if op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_SCAN {
			work += ScanWork
		}
		for _, a := range op.GetArgs() {
			work += 2 * len(a)
		}
	}
	return uint64(min(work, WorkMax))
}
