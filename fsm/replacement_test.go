package fsm

import (
	"bytes"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// Raft installs a snapshot while a replacement arrives, and has not discarded the log yet.
func TestReplacementNeverAppliesEntriesBelowARestore(t *testing.T) {
	f, leader := populated(t, 1, 10), populated(t, 1, 10)
	takeSnapshot(t, leader)
	next, err := f.ReceiveReplacement(bytes.NewReader(streamOf(t, leader)), 2)
	rig.Must(t, err)
	defer next.Close()
	uncommitted := encodeFor(t, f, 3, sessionCommands(1, []byte("uncommitted"))...)

	apply(t, leader, 3, sessionCommands(1, []byte("committed"))...)
	takeSnapshot(t, leader)
	rig.Must(t, install(t, f, streamOf(t, leader)))
	err = next.Install(func(index uint64, out *raft.Log) error {
		*out = raft.Log{Index: index, Data: uncommitted}
		return nil
	})
	if err == nil {
		t.Error("the replacement was installed")
	}
	hash, at, _ := leader.HashAt(0)
	wantState(t, f, hash, at)
}
