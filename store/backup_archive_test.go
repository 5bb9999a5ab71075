package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// policyCmd returns an operator's command for a version, or a node's for version 0.
func policyCmd(version uint64, target string, keys ...string) *wire.Command {
	return commandOf(
		&wire.SetBackupPolicy{
			Policy: &wire.BackupPolicy{Version: version, ByOperator: version > 0, Target: target, Keys: keys, IntervalUs: 10 * second},
		},
	)
}

func (h *harness) wantPolicy(target string, keys ...string) {
	h.t.Helper()
	if p := h.s.BackupPolicy(); p.GetTarget() != target || !slices.Equal(p.GetKeys(), keys) {
		h.t.Fatalf("the policy is %v", p)
	}
}

func TestFlagsNeverWeakenTheBackupPolicy(t *testing.T) {
	h := newHarness(t)
	h.ok(policyCmd(0, "/a"))
	h.ok(policyCmd(0, "/b", "key"))
	h.duplicate(policyCmd(0, "/b", "other"))
	h.duplicate(policyCmd(0, "/b"))
	h.wantPolicy("/a", "key")

	h.ok(policyCmd(3, ""))
	h.duplicate(policyCmd(0, "/a", "key"))
	h.wantPolicy("")
	if h.s.Archive() != nil {
		t.Error("the archive outlasts its target")
	}
}

func TestLateBackupPolicyIsRefused(t *testing.T) {
	h := newHarness(t)
	h.ok(policyCmd(1, "/a"))
	h.duplicate(policyCmd(1, "/a"))
	h.ok(policyCmd(2, "/a", "key"))
	h.refuse(wire.Code_CHANGE_MISMATCH, policyCmd(1, "/a"))
	h.wantPolicy("/a", "key")
}

func TestArchiveProgress(t *testing.T) {
	h := newHarness(t)
	h.ok(policyCmd(1, "/a"))
	start := h.s.Index()
	epoch := start
	segment := func(first, last uint64) *wire.Command {
		return commandOf(
			&wire.NoteArchive{
				Epoch: epoch,
				Kind:  &wire.NoteArchive_Segment{Segment: &wire.ArchivedFile{First: start + first, Last: start + last, UnixUs: 7}},
			},
		)
	}
	base := func(last uint64) *wire.Command {
		return commandOf(&wire.NoteArchive{Epoch: epoch, Kind: &wire.NoteArchive_Base{Base: &wire.ArchivedFile{Last: start + last}}})
	}
	gap := func(until uint64) *wire.Command {
		return commandOf(&wire.NoteArchive{Epoch: epoch, Kind: &wire.NoteArchive_GapUntil{GapUntil: start + until}})
	}
	want := func(index, gaps uint64, needsBase bool) {
		t.Helper()
		if p := h.s.Archive(); p.Index != start+index || p.Gaps != gaps || p.NeedsBase() != needsBase {
			t.Fatalf("from index %d, the progress is %v", start, p)
		}
	}
	for range 20 {
		h.tick(1)
	}
	h.ok(segment(1, 3))
	h.ok(base(2))
	h.ok(segment(1, 5))
	h.duplicate(segment(1, 3))
	h.refuse(wire.Code_CHANGE_MISMATCH, segment(7, 8))
	want(5, 0, false)

	h.ok(gap(8))
	h.ok(gap(10))
	h.duplicate(gap(8))
	h.duplicate(base(9))
	want(10, 1, true)
	if since := h.s.Archive().UnprotectedUnixUs; since != 7 {
		t.Errorf("writes cannot be restored since %d", since)
	}
	h.ok(base(11))
	want(10, 1, false)

	h.ok(policyCmd(2, "/a", "key"))
	h.refuse(wire.Code_CHANGE_MISMATCH, base(12))
	want(10, 1, true)
}
