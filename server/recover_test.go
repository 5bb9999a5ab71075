package server_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/raftlog"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
)

// TestSurvivorsCanBeCompared: a server that was cut off while it led may have the longest log,
// with entries that no other server got. By the term at its end it is not taken for the one
// with all that was acknowledged.
func TestSurvivorsCanBeCompared(t *testing.T) {
	t.Parallel()
	c := server.NewCluster{Data: t.TempDir(), PKI: filepath.Join(t.TempDir(), "pki"), Name: "n1", MgmtAddr: "127.0.0.1:7401"}
	must(t, pki.Init(c.PKI))
	must(t, pki.Issue(c.PKI, c.Name, []string{"127.0.0.1"}))
	backup, err := os.Open("../fsm/testdata/snapshot-v3")
	must(t, err)
	defer func() { _ = backup.Close() }()
	was, err := server.Restore(c, backup)
	must(t, err)
	log, _, _, closer, err := raftlog.WALDisk{}.Open(c.Data)
	must(t, err)
	must(t, log.StoreLog(&raft.Log{Index: was.Index + 1, Term: 3, Type: raft.LogNoop}))
	must(t, closer.Close())
	found, err := server.Recover(c, true)
	must(t, err)
	if want := (server.LogEnd{Term: 3, Index: was.Index + 1}); found.Log != want {
		t.Errorf("the log ends at %+v, want %+v", found.Log, want)
	}
}
