package raftlog

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// The wall clock was ahead when a snapshot was written, and a repair writes it anew.
func TestRewrittenSnapshotIsTheNewest(t *testing.T) {
	dir := t.TempDir()
	snaps, err := OpenSnapshots(dir)
	rig.Must(t, err)
	write := func() (id string) {
		sink, err := CreateSnapshot(snaps, &raft.SnapshotMeta{Version: 1, Index: 7, Term: 2})
		rig.Must(t, err)
		rig.Must(t, sink.Close())
		return sink.ID()
	}
	const ahead = "2-7-9999999999999"
	id := write()
	rig.Must(t, os.Rename(filepath.Join(dir, SnapshotDir, id), filepath.Join(dir, SnapshotDir, ahead)))
	path := filepath.Join(dir, SnapshotDir, ahead, "meta.json")
	meta, err := os.ReadFile(path)
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(path, bytes.Replace(meta, []byte(id), []byte(ahead), 1), 0o600))

	id = write()
	listed, err := snaps.List()
	rig.Must(t, err)
	if listed[0].ID != id {
		t.Errorf("the newest snapshot is %s, want %s", listed[0].ID, id)
	}
}
