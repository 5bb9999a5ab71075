package repair

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/test/rig"
)

// runPass makes one pass of the scrub at full speed, and returns its status.
func (s *testServer) runPass() ScrubStatus {
	s.scrub.pass(rig.Context(s.t), true, false)
	return s.scrub.Status()
}

func TestOutvotedServerTakesTheStateOfTheOthers(t *testing.T) {
	t.Parallel()
	all := startServers(t, 3)
	outvoted, others := all[0], all[1:]
	commit("first", all...)
	commit("stray", outvoted)
	commit("second", others...)
	if status := outvoted.runPass(); status.Repairs != 1 || status.Problem != "" {
		t.Fatalf("the status is %+v", status)
	}
	if outvoted.hash() != others[0].hash() {
		t.Error("the states still differ")
	}
	if err := outvoted.log.GetLog(2, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("the log still has the stray entry: %v", err)
	}
	if aside := datadir.SetAsideDirs(outvoted.dir); len(aside) != 1 {
		t.Errorf("set aside: %v", aside)
	}
}

func TestOnlyAMajorityOutvotes(t *testing.T) {
	t.Parallel()
	// Each letter is the entry that one voter has applied. The first voter runs the scrub.
	for _, entries := range []string{"ab", "aab", "aba", "abc", "abbc", "abbca"} {
		all := startServers(t, len(entries))
		for i, s := range all {
			commit(entries[i:i+1], s)
		}
		if status := all[0].runPass(); status.Repairs != 0 || status.Problem != "" {
			t.Errorf("%s: the status is %+v", entries, status)
		}
	}
}

func TestOutvotedDatabasesAreBounded(t *testing.T) {
	t.Parallel()
	s := startServers(t, 1)[0]
	commit("first", s)
	rig.Must(t, s.TakeSnapshot())
	var made []string
	for range 4 {
		aside, err := setAsideOutvoted(s.fsm, s.dir, time.Now())
		rig.Must(t, err)
		made = append(made, aside)
	}
	if kept := datadir.SetAsideDirs(s.dir); !slices.Equal(kept, []string{made[0], made[3]}) {
		t.Errorf("of %v, it has kept %v", made, kept)
	}
	_, err := datadir.MakeSetAsideDir(s.dir, time.Now())
	rig.Must(t, err)
	if kept := datadir.SetAsideDirs(s.dir); len(kept) != 3 {
		t.Errorf("after other damage it has kept %v", kept)
	}
}
