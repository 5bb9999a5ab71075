package server_test

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

// TestSurvivorsCanBeCompared: a server that was cut off while it led may have the longest log,
// with entries that no other server got. By the term at its end it is not taken for the one
// with all that was acknowledged.
func TestSurvivorsCanBeCompared(t *testing.T) {
	t.Parallel()
	c := recovery.NewCluster{Data: t.TempDir(), PKI: filepath.Join(t.TempDir(), "pki"), Name: "n1", MgmtAddr: "127.0.0.1:7401"}
	rig.Must(t, pki.Init(c.PKI))
	rig.Must(t, pki.Issue(c.PKI, c.Name, []string{"127.0.0.1"}))
	was, err := recovery.Restore(t.Context(), c, emptyBackup(t))
	rig.Must(t, err)
	log, _, _, closer, err := raftlog.WALDisk{}.Open(c.Data)
	rig.Must(t, err)
	rig.Must(t, log.StoreLog(&raft.Log{Index: was.Index + 1, Term: 3, Type: raft.LogNoop}))
	rig.Must(t, closer.Close())
	found, err := recovery.Recover(c, true)
	rig.Must(t, err)
	if want := (recovery.LogEnd{Term: 3, Index: was.Index + 1}); found.Log != want {
		t.Errorf("the log ends at %+v, want %+v", found.Log, want)
	}
}

// emptyBackup returns the backup of a cluster without sessions.
func emptyBackup(t *testing.T) *bytes.Buffer {
	s, file := store.New(), &bytes.Buffer{}
	init := &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes), FeatureLevel: wire.FeatureLevel}
	s.Apply(1, &wire.Entry{Commands: []*wire.Command{{Kind: &wire.Command_InitCluster{InitCluster: init}}}})
	rig.Must(t, fsm.WriteSnapshot(file, s.Snapshot()))
	return file
}
