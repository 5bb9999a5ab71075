package store

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	minuteUS = 60_000_000
	hourUS   = 60 * minuteUS
)

// archiveHarness is a store with a manifest.
type archiveHarness struct{ *harness }

func newArchiveHarness(t *testing.T) archiveHarness {
	h := archiveHarness{newHarness(t).synced()}
	h.ok(policyCmd(1, "/a"))
	h.ok(h.noteCmd(&wire.NoteArchive{Kind: &wire.NoteArchive_Manifest{Manifest: &wire.ArchiveManifest{}}}))
	return h
}

func (h archiveHarness) noteCmd(note *wire.NoteArchive) *wire.Command {
	note.Epoch = h.s.Archive().GetEpoch()
	return commandOf(note)
}

func (h archiveHarness) clock() *wire.ArchiveClock { return h.s.Archive().GetManifest().GetClock() }

// timeUS returns the archive's time for a leader whose clock agrees with the voters.
func (h archiveHarness) timeUS() int64 {
	return h.s.ArchiveTimeUS(h.s.EntryTimeUS(), int64(h.s.EntryTimeUS())+h.s.ClocksOffsetUS())
}

// step reports a step of the voters' clocks. As the leader does, it adds an adjustment to a report that makes log time jump.
func (h archiveHarness) step(us int64, atElection bool) {
	cmd := h.syncCmd(uint64(us))
	cmd.GetSyncTime().AtElection = atElection
	h.ok(cmd)
	if us > 0 && h.s.WallClock().GetPendingUs() == 0 {
		adjustment := h.syncCmd(0)
		adjustment.GetSyncTime().SinceUs = cmd.GetSyncTime().SinceUs
		adjustment.GetSyncTime().Decision = wire.JumpDecision_JUMP_DECISION_DISMISS
		h.ok(adjustment)
	}
}

// wait lets some time pass, after which the leader asks to follow the clocks.
func (h archiveHarness) wait(d time.Duration) {
	h.tick(uint64(d.Microseconds()))
	h.ok(h.noteCmd(&wire.NoteArchive{Kind: &wire.NoteArchive_FollowClocks{FollowClocks: true}}))
}

func TestArchiveTimeIgnoresAShortStep(t *testing.T) {
	for _, stepUS := range []int64{hourUS, -hourUS, 100 * hourUS} {
		h := newArchiveHarness(t)
		began, offset := h.timeUS(), h.s.WallClock().GetOffsetUs()
		h.step(stepUS, false)
		if from := h.clock().GetOpen().GetFromUnixUs(); from != began+min(stepUS, 0) {
			t.Errorf("after a step of %d at %d, the times are in doubt from %d", stepUS, began, from)
		}
		h.wait(time.Minute)
		if got := h.timeUS() - began; got != minuteUS || h.clock().GetOpen() == nil {
			t.Errorf("a minute after a step of %d, the time has grown by %d: %v", stepUS, got, h.clock())
		}
		h.step(offset-h.s.WallClock().GetOffsetUs(), false)
		if c := h.clock(); c.Open != nil || len(c.Doubts) > 0 || h.timeUS()-began != minuteUS {
			t.Errorf("after a step of %d and back: %v", stepUS, c)
		}
	}
}

func TestArchiveTimeFollowsAnOutage(t *testing.T) {
	h := newArchiveHarness(t)
	began := h.timeUS()
	h.step(hourUS, true)
	if d := h.clock().Doubts; h.timeUS() != began+hourUS || len(d) != 1 || d[0].FromUnixUs != began || d[0].ToUnixUs != began+hourUS {
		t.Errorf("an hour after %d: %v", began, h.clock())
	}

	// It was no outage, but machines that started with wrong clocks.
	h.tick(30 * hourUS)
	h.step(-hourUS, false)
	if from := h.clock().GetOpen().GetFromUnixUs(); from != began {
		t.Errorf("the times are in doubt from %d, want %d", from, began)
	}
}

func TestArchiveTimeOnlyGrows(t *testing.T) {
	h := newArchiveHarness(t)
	began := h.timeUS()
	h.step(-hourUS, true)
	h.wait(wire.ClockStepConfirmedAfter)
	stands := h.timeUS()
	h.wait(time.Minute)
	d := h.clock().Doubts
	if stands <= began || h.timeUS() != stands || len(d) != 1 || d[0].FromUnixUs != began-hourUS || d[0].ToUnixUs != stands {
		t.Errorf("from %d, the time went to %d and %d: %v", began, stands, h.timeUS(), h.clock())
	}
	h.wait(time.Hour)
	if got := h.timeUS(); got != int64(h.s.EntryTimeUS())+h.s.ClocksOffsetUS() {
		t.Errorf("the time is %d, and has not met the clocks: %v", got, h.clock())
	}
}

func TestArchiveTimeWaitsForALongJump(t *testing.T) {
	h := newArchiveHarness(t)
	began := h.timeUS()
	h.step(1000*hourUS, true)
	h.wait(time.Hour)
	if got := h.timeUS() - began; got != hourUS {
		t.Errorf("while the jump waits, the time has grown by %d", got)
	}
	confirm := h.syncCmd(1000 * hourUS)
	confirm.GetSyncTime().Decision = wire.JumpDecision_JUMP_DECISION_CONFIRM
	h.ok(confirm)
	if got := h.timeUS() - began; got != 1001*hourUS {
		t.Errorf("after the confirmation, the time has grown by %d", got)
	}
}

func TestLossMakesABaseDue(t *testing.T) {
	h := newArchiveHarness(t)
	baseCmd := func() *wire.Command {
		return h.noteCmd(&wire.NoteArchive{Kind: &wire.NoteArchive_Base{Base: &wire.ArchivedFile{Last: h.s.Index()}}})
	}
	h.ok(baseCmd())
	early := baseCmd()
	inspection := h.noteCmd(&wire.NoteArchive{Kind: &wire.NoteArchive_Inspection{Inspection: &wire.ArchiveInspection{
		Version:           h.s.Archive().GetManifest().GetVersion(),
		Losses:            []*wire.ArchiveSpan{{FromIndex: 3, FromUnixUs: 7}},
		NeedsBase:         true,
		UnprotectedUnixUs: 7,
	}}})
	h.ok(inspection)
	h.refuse(wire.Code_CHANGE_MISMATCH, inspection)
	h.duplicate(early)
	if p := h.s.Archive(); !p.NeedsBase() || p.UnprotectedUnixUs != 7 || p.Gaps != 1 {
		t.Errorf("after a loss: %v", p)
	}
	h.ok(baseCmd())
	if p := h.s.Archive(); p.NeedsBase() || p.UnprotectedUnixUs != 0 || len(p.Manifest.Bases) != 2 {
		t.Errorf("after the next base: %v", p)
	}
}

func TestRecoveredClusterInheritsItsTarget(t *testing.T) {
	h := newArchiveHarness(t)
	if err := h.s.RecoverAsNewCluster(recovery(h.s, 0)); err != nil || !h.s.Archive().GetInheritsTarget() {
		t.Fatalf("%v: %v", h.s.Archive(), err)
	}
	h.index = h.s.Index()
	h.ok(policyCmd(2, "/b"))
	if h.s.Archive().GetInheritsTarget() {
		t.Error("a new target counts as inherited")
	}
}
