package repair

import (
	"errors"
	"math"
	"testing"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/test/rig"
)

// ampleSpace is a disk with free space for everything.
type ampleSpace struct{}

func (ampleSpace) IsLow() bool                { return false }
func (ampleSpace) SpareBytes() uint64         { return math.MaxUint64 }
func (ampleSpace) FitsWriteBack(uint64) bool  { return true }
func (ampleSpace) FitsCompaction(uint64) bool { return true }
func (ampleSpace) FitsSnapshot(uint64) bool   { return true }

// replaceSnapshotFrom stops the server, damages its snapshot, and repairs the snapshot with the help of sources.
func (s *testServer) replaceSnapshotFrom(sources ...*testServer) (from string, err error) {
	s.closeDisk()
	s.damageCheckpoint()
	var addrs []string
	for _, source := range sources {
		addrs = append(addrs, source.addr())
	}
	return ReplaceSnapshot(rig.Context(s.t), raftlog.WALDisk{}, ampleSpace{}, s.dir, s.peers, addrs)
}

func TestDamagedSnapshotIsFetched(t *testing.T) {
	t.Parallel()
	all := startServers(t, 2)
	damaged, source := all[0], all[1]
	commit("first", all...)
	rig.Must(t, damaged.TakeSnapshot())
	commit("second", all...)
	from, err := damaged.replaceSnapshotFrom(source)
	rig.Must(t, err)
	damaged.restart()
	if from != source.addr() || damaged.hash() != source.hash() {
		t.Errorf("the state from %s has the hash %x, want %x", from, damaged.hash(), source.hash())
	}
}

func TestDamagedSnapshotIsRebuiltFromTheOwnLog(t *testing.T) {
	t.Parallel()
	s := startServers(t, 1)[0]
	commit("first", s)
	commit("second", s)
	rig.Must(t, s.TakeSnapshot())
	want := s.hash()
	_, err := s.replaceSnapshotFrom()
	rig.Must(t, err)
	s.restart()
	if s.hash() != want {
		t.Errorf("the hash is %x, want %x", s.hash(), want)
	}
}

// The other node's log may have entries that were never committed.
func TestRebuiltStateMustHaveTheSnapshotsHash(t *testing.T) {
	t.Parallel()
	all := startServers(t, 2)
	damaged, source := all[0], all[1]
	commit("first", damaged)
	commit("stray", source)
	commit("second", damaged)
	rig.Must(t, damaged.TakeSnapshot())
	rig.Must(t, damaged.log.DeleteRange(1, 1))
	if _, err := damaged.replaceSnapshotFrom(source); !errors.Is(err, fsm.ErrOtherState) {
		t.Errorf("the repair ends with %v", err)
	}
}
