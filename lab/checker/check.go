package checker

import (
	"fmt"
	"sort"

	"github.com/baton-cluster/baton/admin"
)

// History is the input of CheckHistory: the clients' observations and the nodes'
// records.
type History struct {
	Keys       []SessionKey
	Ops        []Op
	Deliveries []Delivery
	Moves      []ObservedMove

	// Finals are reads made after the load, through nodes other than the owner.
	Finals []Final
	// Rows are the cluster's records of the sessions after the load, before the
	// final reads.
	Rows map[string]admin.SessionInfo
	// Owners is each session's ownership history.
	Owners map[string][]admin.OwnerChange
	// OwnershipIntervals are the nodes' own records of when they served each
	// session.
	OwnershipIntervals []admin.OwnershipInterval
	// Migrations lists the migrations that the cluster still has records of.
	Migrations []admin.MigrationInfo
	// Names maps node ids to names.
	Names map[string]string
	// Cells maps node names to cells. It may be nil if the cluster has never had a second cell.
	Cells map[string]string
	// Interrupted is set if the load may have been cut short, which cancels
	// pending calls.
	Interrupted bool
}

// Final is the value of a session's counter and register after the load, read
// through the node Through.
type Final struct {
	Session string
	Through string
	Counter int64
	Version int64
	Err     string // set if the read failed
	Cause   error
}

// Findings counts the violations that CheckHistory found. All counts are zero for a
// correct history.
type Findings struct {
	// Lost counts acknowledged effects that are missing from the final state, or
	// were overwritten by an owner that did not have them.
	Lost int
	// Duplicated counts effects applied more often than requested, and pushes
	// delivered twice.
	Duplicated int
	// DoubleOwned counts epochs with two owners, and serving intervals of
	// different epochs that overlap.
	DoubleOwned int
	// StaleReads counts reads that returned an older value than had been
	// acknowledged or read before they began.
	StaleReads int
	// Refused counts calls that failed, although they had unlimited time.
	Refused int
	// Contradictions counts all other disagreements between the clients'
	// observations and the nodes' records.
	Contradictions int
	// Violations has readable descriptions of the first findings.
	Violations []string
}

// violationsMax bounds the length of Findings.Violations. The counts are not
// bounded.
const violationsMax = 20

// IsClean reports whether all counts are zero.
func (f *Findings) IsClean() bool {
	return f.Lost == 0 && f.Duplicated == 0 && f.DoubleOwned == 0 && f.StaleReads == 0 && f.Refused == 0 && f.Contradictions == 0
}

// AddViolations adds n to count, which is a field of f, and records a description of
// the violation. It does nothing if n is not positive.
func (f *Findings) AddViolations(count *int, n int, format string, args ...any) {
	if n <= 0 {
		return
	}
	*count += n
	if len(f.Violations) < violationsMax {
		f.Violations = append(f.Violations, fmt.Sprintf(format, args...))
	}
}

// CheckHistory verifies a history. It does no IO.
func CheckHistory(h *History) Findings {
	var f Findings
	ops := map[string][]Op{}
	for _, o := range h.Ops {
		ops[o.Session] = append(ops[o.Session], o)
	}
	finals := map[string][]Final{}
	for _, r := range h.Finals {
		finals[r.Session] = append(finals[r.Session], r)
	}
	deliveries := map[string][]Delivery{}
	for _, d := range h.Deliveries {
		deliveries[d.Session] = append(deliveries[d.Session], d)
	}
	for _, id := range h.sessions() {
		f.checkErrors(id, ops[id], h.Interrupted)
		f.checkCounter(id, ops[id], finals[id])
		f.checkRegister(id, ops[id], finals[id])
		f.checkReads(id, ops[id])
		f.checkPushes(id, ops[id], deliveries[id])
		f.checkEpochs(id, ops[id])
		f.checkRow(id, h, ops[id])
	}
	f.checkOwners(h)
	f.checkIntervals(h)
	f.checkMigrations(h)
	return f
}

// sessions lists every session that the history names, in order.
func (h *History) sessions() []string {
	set := map[string]bool{}
	for _, k := range h.Keys {
		set[k.Session] = true
	}
	for _, o := range h.Ops {
		set[o.Session] = true
	}
	out := make([]string, 0, len(set))
	for id := range set {
		out = append(out, id)
	}
	sort.Strings(out)
	return out
}

// checkErrors checks the failed calls. A session that vanished without being
// closed is lost; any other error breaks the promise that calls eventually
// succeed.
func (f *Findings) checkErrors(id string, ops []Op, interrupted bool) {
	gone := ""
	refused, code := 0, ""
	for _, o := range ops {
		switch {
		case o.Acked, interrupted && o.Code == "cancelled":
		case o.Code == "unknown_session" || o.Code == "session_closed" || o.Code == "session_expired":
			gone = o.Code
		default:
			refused++
			code = o.Code
		}
	}
	if gone != "" {
		f.AddViolations(&f.Lost, 1, "session %s: lost (%s)", id, gone)
	}
	f.AddViolations(&f.Refused, refused, "session %s: %d calls failed, the last with %s", id, refused, code)
}

// checkCounter checks the increments. Each acknowledged increment returned the
// new value. So the values must be distinct, rise in real time, and have no
// more gaps than there are unacknowledged increments; and the final value must
// match their number.
func (f *Findings) checkCounter(id string, ops []Op, finals []Final) {
	var acked []Op
	unacked := int64(0)
	for _, o := range ops {
		if o.Kind != KindIncr {
			continue
		}
		if o.Acked {
			acked = append(acked, o)
		} else {
			unacked++
		}
	}
	n := int64(len(acked))
	values := map[int64]bool{}
	top, overwritten := int64(0), 0
	for _, o := range acked {
		if values[o.Value] {
			overwritten++
		}
		values[o.Value] = true
		top = max(top, o.Value)
	}
	overwritten = max(overwritten, countRegressions(acked))
	missing := top - int64(len(values)) - unacked
	lost, doubled := int64(overwritten), max(0, missing)
	for _, r := range finals {
		if r.Err != "" {
			continue
		}
		lost = max(lost, max(n, top)-r.Counter)
		doubled = max(doubled, r.Counter-n-unacked)
	}
	f.AddViolations(
		&f.Lost,
		int(lost),
		"session %s: %d acknowledged increments lost (%d acknowledged, highest value %d, final %s)",
		id,
		lost,
		n,
		top,
		finalCounters(finals),
	)
	f.AddViolations(
		&f.Duplicated,
		int(doubled),
		"session %s: %d increments too many (%d acknowledged, %d unknown, highest value %d, final %s)",
		id,
		doubled,
		n,
		unacked,
		top,
		finalCounters(finals),
	)
}

func finalCounters(finals []Final) string {
	if len(finals) == 0 {
		return "not read"
	}
	out := ""
	for _, r := range finals {
		out += fmt.Sprintf("%d through %s ", r.Counter, r.Through)
	}
	return out[:len(out)-1]
}

// countRegressions counts the increments whose result does not exceed a result that
// was acknowledged before they began.
func countRegressions(incrs []Op) int {
	n := 0
	visitWithMaxEndedBefore(incrs, func(before int64, o Op) {
		if o.Value <= before {
			n++
		}
	}, func(o Op) int64 { return o.Value })
	return n
}

// visitWithMaxEndedBefore calls visit for each op, in order of start, with the greatest value
// (0: none) among the ops that had ended before it started.
func visitWithMaxEndedBefore(ops []Op, visit func(before int64, o Op), value func(Op) int64) {
	starts := append([]Op(nil), ops...)
	ends := append([]Op(nil), ops...)
	sort.SliceStable(starts, func(i, j int) bool { return starts[i].StartUS < starts[j].StartUS })
	sort.SliceStable(ends, func(i, j int) bool { return ends[i].EndUS < ends[j].EndUS })
	before, next := int64(0), 0
	for _, o := range starts {
		// Strictly before: within one microsecond the order is unknown.
		for next < len(ends) && ends[next].EndUS < o.StartUS {
			before = max(before, value(ends[next]))
			next++
		}
		visit(before, o)
	}
}

// checkRegister checks the final version against the acknowledged and the
// issued versions. The register has one writer, and its versions rise.
func (f *Findings) checkRegister(id string, ops []Op, finals []Final) {
	var acked []int64
	issued := int64(0)
	for _, o := range ops {
		if o.Kind != KindPut {
			continue
		}
		issued = max(issued, o.Value)
		if o.Acked {
			acked = append(acked, o.Value)
		}
	}
	lost := 0
	for _, r := range finals {
		if r.Err != "" {
			f.AddViolations(&f.Lost, 1, "session %s: final read through %s failed: %s", id, r.Through, r.Err)
			continue
		}
		newer := 0
		for _, v := range acked {
			if v > r.Version {
				newer++
			}
		}
		lost = max(lost, newer)
		if r.Version > issued {
			f.AddViolations(&f.Contradictions, 1, "session %s: version %d was never written", id, r.Version)
		}
	}
	f.AddViolations(&f.Lost, lost, "session %s: %d acknowledged puts are newer than the final version", id, lost)
}

// checkReads checks that no read returned less than a value that was
// acknowledged or read before it began, nor more than was requested before it
// ended.
func (f *Findings) checkReads(id string, ops []Op) {
	for _, pair := range [][2]string{{KindIncr, KindCount}, {KindPut, KindGet}} {
		var known []Op
		var begun []int64
		top := map[int64]int64{} // start → greatest version requested (puts)
		for _, o := range ops {
			if o.Kind == pair[0] {
				begun = append(begun, o.StartUS)
				top[o.StartUS] = max(top[o.StartUS], o.Value)
			}
			if o.Acked && (o.Kind == pair[0] || o.Kind == pair[1]) {
				known = append(known, o)
			}
		}
		sort.Slice(begun, func(i, j int) bool { return begun[i] < begun[j] })
		stale, future := 0, 0
		var worst Op
		visitWithMaxEndedBefore(known, func(before int64, o Op) {
			if o.Kind != pair[1] {
				return
			}
			if o.Value < before {
				stale++
				worst = o
			}
			if o.Value > maxReadable(pair[0], begun, top, o.EndUS) {
				future++
			}
		}, func(o Op) int64 { return o.Value })
		f.AddViolations(
			&f.StaleReads,
			stale,
			"session %s: %d stale reads, the last a %s of %d from %s under epoch %d",
			id,
			stale,
			worst.Kind,
			worst.Value,
			worst.Owner,
			worst.Epoch,
		)
		f.AddViolations(&f.Contradictions, future, "session %s: %d reads returned values that were never written", id, future)
	}
}

// maxReadable returns the greatest value that a read which ended at end may
// return: for a counter the number of increments begun by then, for a register
// the greatest version. checkCounter reports increments that were applied
// twice.
func maxReadable(kind string, begun []int64, top map[int64]int64, end int64) int64 {
	n := sort.Search(len(begun), func(i int) bool { return begun[i] > end })
	if kind == KindIncr {
		return int64(n)
	}
	if n == 0 {
		return 0
	}
	return top[begun[n-1]] // the register has one writer, so the last version begun is the greatest
}

// checkPushes checks that pushes arrived in order and only once, and that every
// acknowledged push arrived.
func (f *Findings) checkPushes(id string, ops []Op, got []Delivery) {
	seen := map[int64]int{}
	last, twice := uint64(0), 0
	for _, d := range got {
		seen[d.Value]++
		if seen[d.Value] > 1 || d.Seq <= last {
			twice++
		}
		last = max(last, d.Seq)
	}
	f.AddViolations(&f.Duplicated, twice, "session %s: %d pushes received twice or out of order", id, twice)
	missing := 0
	for _, o := range ops {
		if o.Kind == KindPush && o.Acked && seen[o.Value] == 0 {
			missing++
		}
	}
	f.AddViolations(&f.Lost, missing, "session %s: %d acknowledged pushes never arrived", id, missing)
}

// checkEpochs checks that after a reply of an epoch has arrived, no later call
// is served under an earlier epoch.
func (f *Findings) checkEpochs(id string, ops []Op) {
	var acked []Op
	for _, o := range ops {
		if o.Acked && o.Epoch != 0 {
			acked = append(acked, o)
		}
	}
	late := 0
	var worst Op
	visitWithMaxEndedBefore(acked, func(before int64, o Op) {
		if o.Epoch < uint64(before) {
			late++
			worst = o
		}
	}, func(o Op) int64 { return int64(o.Epoch) })
	f.AddViolations(
		&f.DoubleOwned,
		late,
		"session %s: %d calls served under an epoch that was over, the last by %s under %d",
		id,
		late,
		worst.Owner,
		worst.Epoch,
	)
}

// checkRow compares the session's row in the cluster with the replies that the
// clients got.
func (f *Findings) checkRow(id string, h *History, ops []Op) {
	row, ok := h.Rows[id]
	if !ok {
		return
	}
	epoch, seq := uint64(0), uint64(0)
	for _, o := range ops {
		if !o.Acked {
			continue
		}
		epoch = max(epoch, o.Epoch)
		if o.isWrite() {
			seq = max(seq, o.Seq)
		}
	}
	if row.Epoch < epoch {
		f.AddViolations(&f.Contradictions, 1, "session %s: a reply came under epoch %d, the row has %d", id, epoch, row.Epoch)
	}
	for _, k := range h.Keys {
		// The row's NextSeq belongs to the client that attached last, so it can be
		// checked only for a session that is not shared.
		if k.Session == id && !k.Shared && row.NextSeq <= seq {
			f.AddViolations(&f.Lost, 1, "session %s: seq %d was acknowledged, the row expects %d", id, seq, row.NextSeq)
		}
	}
}
