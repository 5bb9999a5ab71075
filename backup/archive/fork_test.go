package archive

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/test/rig"
)

// forkedRecorders returns two recorders that share a folder, the base 1, and the segment 2-3.
func forkedRecorders(t *testing.T) (original, clone *recorder) {
	original, clone = newRecorder(t, 1), newRecorder(t, 1)
	original.revoke("a", "b")
	clone.revoke("a", "b")
	clone.dir = original.dir
	return original, clone
}

func replayTo(t *testing.T, r *recorder, at Moment) error {
	plan, err := onlyCluster(t, r.dir).PlanAll(at)
	rig.Must(t, err)
	_, err = (&Reader{Target: r.dir}).Replay(t.Context(), plan.Cuts[0], fsm.New(nil))
	return err
}

func TestReplayNeverChoosesBetweenHistories(t *testing.T) {
	original, clone := forkedRecorders(t)
	original.revoke("c", "d")
	clone.revoke("c", "x", "y")
	for at, isShared := range map[Moment]bool{
		{}: false, {Index: 4}: true, {Index: 5}: false, {Index: 6}: false, {Time: second(4)}: true, {Time: second(5)}: false,
	} {
		err := replayTo(t, original, at)
		if (err == nil) != isShared || err != nil && !strings.Contains(err.Error(), "two histories from index 5") {
			t.Errorf("%+v: %v", at, err)
		}
	}
	faults, err := (&Reader{Target: original.dir}).Verify(t.Context(), onlyCluster(t, original.dir), func(Verified) {})
	if err != nil || len(faults) == 0 || !strings.Contains(faults[0].Problem, "two histories") {
		t.Errorf("the verification finds %+v: %v", faults, err)
	}
}

func TestLateSegmentIsNoOtherHistory(t *testing.T) {
	successor, deposed := forkedRecorders(t)
	successor.revoke("c")
	successor.revoke("d", "e")
	deposed.revoke("c", "d")
	rig.Must(t, replayTo(t, successor, Moment{}))
}

func TestReplayNeverContinuesAForeignBase(t *testing.T) {
	original, clone := forkedRecorders(t)
	original.revoke("c", "d", "e")
	clone.lateUS = 1
	clone.dir = newRecorder(t, 1).dir
	clone.revoke("x")
	clone.dir = original.dir
	clone.writeBase()
	if err := replayTo(t, original, Moment{Index: 5}); err == nil || !strings.Contains(err.Error(), "does not continue") {
		t.Error(err)
	}
}

func TestFindForeign(t *testing.T) {
	const oldestInLog = 15
	own := OwnLog{Applied: 30, Shipped: 20, Stamp: func(index uint64) (uint32, bool) { return uint32(index), index >= oldestInLog }}
	for name, c := range map[string]struct {
		file      File
		isForeign bool
	}{
		"a recorded segment":              {File{First: 11, Last: 20, Stamp: 20}, false},
		"an upload before a crash":        {File{First: 21, Last: 25, Stamp: 25}, false},
		"a deposed leader's late upload":  {File{First: 11, Last: 22, Stamp: 22}, false},
		"a base ahead of the segments":    {File{Last: 30, Stamp: 30}, false},
		"entries that the log has lost":   {File{First: 5, Last: 10, Stamp: 99}, false},
		"a name without a stamp":          {File{First: 21, Last: 25}, false},
		"entries that do not exist yet":   {File{First: 21, Last: 31}, true},
		"a segment ahead of the progress": {File{First: 22, Last: 25}, true},
		"other entries":                   {File{First: 21, Last: 25, Stamp: 99}, true},
		"other entries, long uploaded":    {File{First: 11, Last: 18, Stamp: 99}, true},
		"another base":                    {File{Last: 25, Stamp: 99}, true},
	} {
		c.file.Bytes = 1
		if _, found := groupFiles([]File{c.file})[0].FindForeign(own); found != c.isForeign {
			t.Errorf("%s: foreign is %v", name, found)
		}
	}
	if _, found := groupFiles(nil, ManifestCopy{Index: 31})[0].FindForeign(own); !found {
		t.Error("a manifest from the future is not foreign")
	}
}
