package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// newBatchHarness has sessions at w1, each with the client "c".
func newBatchHarness(t *testing.T, sessions ...string) *harness {
	h := newHarness(t)
	for _, id := range sessions {
		h.open(id, "w1")
		h.ok(h.attachCmd(id, "c", 1))
	}
	return h
}

// beginBatchCmd begins a batch from w1 to w2.
func (h *harness) beginBatchCmd(nonce string, sessions uint32) *wire.Command {
	return commandOf(&wire.BeginMigration{
		Nonce: []byte(nonce), Sessions: sessions, Source: h.owner("w1"), Target: h.owner("w2"), DeadlineUs: h.time + 15*second,
		Reason: wire.Reason_REASON_PLANNED_MAINTENANCE,
	})
}

// batchPivotCmd names the sessions as they are now.
func (h *harness) batchPivotCmd(m *wire.Migration, sessions ...string) *wire.Command {
	pivot := &wire.CommitPivot{Migration: m.Id, Digest: 77, Attested: m.Id}
	for _, id := range sessions {
		r := h.row(id)
		pivot.Batch = append(pivot.Batch, &wire.BatchedPivot{Session: id, Epoch: r.Epoch, Change: r.Change, Warm: [][]byte{[]byte("c")}})
	}
	return commandOf(pivot)
}

func (h *harness) wantBatchCodes(res *wire.Result, want ...wire.Code) {
	h.t.Helper()
	var got []wire.Code
	for _, own := range res.Batch {
		got = append(got, own.Code)
		if (own.Code == wire.Code_OK) != (own.Row != nil) {
			h.t.Errorf("a session's result: %v", own)
		}
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("the sessions got %v, want %v", got, want)
	}
}

// H10: each session of a batch meets H2, or stays.
func TestBatchMovesOnlyUnchangedSessions(t *testing.T) {
	ids := []string{"a", "written", "closed", "reopened", "moving", "b"}
	h := newBatchHarness(t, ids...)
	job := h.ok(commandOf(&wire.StartJob{Nonce: []byte("drain"), Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: "w1"})).Job
	m := h.ok(with(h.beginBatchCmd("batch", 6), func(c *wire.Command) { c.GetBegin().Job = job.Id })).Migration
	pivot := h.batchPivotCmd(m, ids...)
	h.ok(h.writeCmd("written", "c", 1, 0, put("k", "v")))
	h.ok(h.closeCmd("closed"))
	h.ok(h.closeCmd("reopened"))
	h.ok(with(h.openCmd("reopened", "w3"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	h.begin("moving", "w3")

	res := h.ok(pivot)
	h.wantBatchCodes(
		res,
		wire.Code_OK,
		wire.Code_CHANGE_MISMATCH,
		wire.Code_SESSION_CLOSED,
		wire.Code_STALE_EPOCH,
		wire.Code_MIGRATION_ACTIVE,
		wire.Code_OK,
	)
	for id, want := range map[string]string{"a": "w2", "b": "w2", "written": "w1", "moving": "w1", "reopened": "w3"} {
		if r := h.row(id); r.Owner.Worker != want || id != "reopened" && len(r.Attachments) != 1 {
			t.Errorf("%s is at %s with %v", id, r.Owner.Worker, r.Attachments)
		}
	}
	if h.row("a").Epoch == h.row("b").Epoch {
		t.Error("two sessions share an epoch")
	}
	h.ok(endCmd(m.Id, 900))
	if j := h.s.Job(job.Id); j.Moved != 2 || j.Pauses[0].Count != 2 || h.s.Migration(m.Id).Sessions != 2 {
		t.Errorf("the job is %v, and the batch %v", j, h.s.Migration(m.Id))
	}
}

// H10: the first of pivot and abort wins, and a session that the pivot has left behind is never moved by a copy.
func TestBatchPivotsOnce(t *testing.T) {
	h := newBatchHarness(t, "a", "b", "stays")
	aborted := h.ok(h.beginBatchCmd("aborted", 3)).Migration
	h.ok(abortCmd(aborted.Id))
	h.refuse(wire.Code_MIGRATION_ENDED, h.batchPivotCmd(aborted, "a", "b"))

	m := h.ok(h.beginBatchCmd("batch", 3)).Migration
	h.duplicate(h.beginBatchCmd("batch", 3))
	pivot := h.batchPivotCmd(m, "a", "b", "stays")
	h.refuse(wire.Code_NOT_ATTESTED, with(pivot, func(c *wire.Command) { c.GetPivot().Attested = aborted.Id }))
	other := h.begin("stays", "w3")
	h.wantBatchCodes(h.ok(pivot), wire.Code_OK, wire.Code_OK, wire.Code_MIGRATION_ACTIVE)
	h.ok(abortCmd(other.Id))
	h.refuse(wire.Code_MIGRATION_PIVOTED, abortCmd(m.Id))
	h.wantBatchCodes(h.duplicate(pivot), wire.Code_OK, wire.Code_OK, wire.Code_MIGRATION_PIVOTED)
	h.refuse(wire.Code_MIGRATION_PIVOTED, with(pivot, func(c *wire.Command) { c.GetPivot().Digest++ }))

	// H4: the batch's live state is not that of a session which has reached the target in another way.
	h.ok(h.pivotCmd(h.begin("stays", "w2")))
	h.wantBatchCodes(h.duplicate(pivot), wire.Code_OK, wire.Code_OK, wire.Code_MIGRATION_PIVOTED)
}

func TestBatchRefusals(t *testing.T) {
	h := newBatchHarness(t, "a")
	begin := h.beginBatchCmd("batch", 1)
	for code, change := range map[wire.Code]func(*wire.BeginMigration){
		wire.Code_BAD_REQUEST:     func(c *wire.BeginMigration) { c.Sessions = wire.MoveBatchMax + 1 },
		wire.Code_SOURCE_STALE:    func(c *wire.BeginMigration) { c.Source.Incarnation += 100 },
		wire.Code_TARGET_STALE:    func(c *wire.BeginMigration) { c.Target.Incarnation += 100 },
		wire.Code_SAME_NODE:       func(c *wire.BeginMigration) { c.Target = c.Source },
		wire.Code_DEADLINE_PASSED: func(c *wire.BeginMigration) { c.DeadlineUs = 0 },
		wire.Code_UNKNOWN_JOB:     func(c *wire.BeginMigration) { c.Job = 1 },
	} {
		h.refuse(code, with(begin, func(c *wire.Command) { change(c.GetBegin()) }))
	}
	m := h.ok(begin).Migration
	h.refuse(wire.Code_BAD_REQUEST, h.batchPivotCmd(m))
	h.ok(drainCmd("w2", false))
	h.refuse(wire.Code_TARGET_DRAINING, h.beginBatchCmd("to a draining node", 1))
	h.ok(fenceCmd(h.owner("w2")))
	h.refuse(wire.Code_TARGET_STALE, h.batchPivotCmd(m, "a"))
}
