package fsm

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/table"
	"github.com/baton-cluster/baton/test/rig"
)

func wantState(t *testing.T, f *FSM, hash, index uint64) {
	t.Helper()
	if h, i, _ := f.HashAt(0); h != hash || i != index {
		t.Fatalf("the hash is %x at %d, want %x at %d", h, i, hash, index)
	}
	rig.Must(t, f.Audit(database.Unpaced))
}

// wantDirs checks the numbers of databases and checkpoints on a disk.
func wantDirs(t *testing.T, fs vfs.FS, databases, checkpoints int) {
	t.Helper()
	names, err := fs.List("state")
	rig.Must(t, err)
	if all := strings.Join(names, " "); strings.Count(all, "working") != databases || strings.Count(all, "checkpoint") != checkpoints {
		t.Errorf("the disk has %s, want %d databases and %d checkpoints", all, databases, checkpoints)
	}
}

func TestSnapshotAndRestore(t *testing.T) {
	a := populated(t, 50, 1000)
	snap, err := a.Snapshot()
	rig.Must(t, err)
	hash, at, _ := a.HashAt(0)
	apply(t, a, 100, writeCommand(1, 2, []byte("later"))) // does not show in the snapshot
	rig.Must(t, snap.Persist(newSink(t, a)))
	snap.Release()

	b := populated(t, 1, 1)
	rig.Must(t, install(t, b, streamOf(t, a)))
	wantState(t, b, hash, at)
	if _, _, ok := b.HashAt(1); ok {
		t.Fatal("the ring still has hashes from before the restore")
	}
	apply(t, b, 100, writeCommand(1, 2, []byte("later")))
	hash, at, _ = a.HashAt(0)
	wantState(t, b, hash, at)
}

// TestStartAfterPowerCut: a start has exactly the state of the newest snapshot, taken or received (D3), whatever the
// former database has written since (D4).
func TestStartAfterPowerCut(t *testing.T) {
	source := populated(t, 20, 1000)
	takeSnapshot(t, source)
	fs, snaps := vfs.NewCrashableMem(), raft.NewInmemSnapshotStore()
	f := onDisk(t, fs, snaps)
	for i, save := range []func(){func() { rig.Must(t, install(t, f, streamOf(t, source))) }, func() { takeSnapshot(t, f) }} {
		save()
		hash, at, _ := f.HashAt(0)
		wantDirs(t, fs, 1, 1)
		apply(t, f, at+1, writeCommand(i, 2, []byte("after the snapshot")))
		unused, err := f.Snapshot() // writes the change back
		rig.Must(t, err)
		unused.Release()

		after := fs.CrashClone(vfs.CrashCloneCfg{RNG: rand.New(rand.NewPCG(1, 2))})
		wantState(t, onDisk(t, after, snaps), hash, at)
		wantDirs(t, after, 1, 1)
	}
}

// TestBadStreamChangesNothing: a snapshot is verified before it replaces anything (S11).
func TestBadStreamChangesNothing(t *testing.T) {
	source := populated(t, 100, 1000)
	takeSnapshot(t, source)
	good, fs := streamOf(t, source), vfs.NewMem()
	flip := func(at int) []byte {
		b := bytes.Clone(good)
		b[at] ^= 1
		return b
	}
	f := onDisk(t, fs, raft.NewInmemSnapshotStore())
	apply(t, f, 1, initCommands()...)
	hash, at, _ := f.HashAt(0)
	for name, stream := range map[string][]byte{
		"flipped in a file": flip(len(good) / 2), "flipped in the manifest": flip(40), "cut": good[:len(good)-1], "empty": nil,
		"a backup": snapshotFile(t, source), "newer": manifest{FeatureLevel: wire.FeatureLevel + 1}.encode(),
	} {
		if install(t, f, stream) == nil || f.snapshots.newest() != nil {
			t.Errorf("%s: the snapshot is accepted", name)
		}
		wantState(t, f, hash, at)
		wantDirs(t, fs, 1, 0)
	}
}

// TestViewOutlivesItsDatabase: a handler that reads during a restore goes on with the former state.
func TestViewOutlivesItsDatabase(t *testing.T) {
	fs, source := vfs.NewMem(), populated(t, 0, 0)
	f := onDisk(t, fs, raft.NewInmemSnapshotStore())
	apply(t, f, 1, initCommands()...)
	apply(t, f, 2, sessionCommands(0, []byte("value"))...)
	takeSnapshot(t, f)
	view := f.store.View()
	takeSnapshot(t, source)
	rig.Must(t, install(t, f, streamOf(t, source)))
	if value, _ := view.Session("s000000").Get("key"); string(value) != "value" {
		t.Errorf("the view has %q", value)
	}
	wantDirs(t, fs, 2, 1)
	view.Close()
	wantDirs(t, fs, 1, 1)
}

func TestLargeKeyspaceIsReplacedInPlace(t *testing.T) {
	f, cmds := onDisk(t, vfs.NewMem(), raft.NewInmemSnapshotStore()), initCommands()
	cmds[0].GetInitCluster().RedisBudget = 1 << 20
	set := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("key"), Args: [][]byte{make([]byte, 1<<18)}}
	apply(t, f, 1, append(cmds, &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1}}},
		&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1, Seq: 1, Ops: []*wire.KeyOp{set}}}})...)
	hash, at, _ := f.HashAt(0)
	takeSnapshot(t, f)
	rig.Must(t, f.Restore(openNewest(t, f)))
	wantState(t, f, hash, at)
	if keys, _ := f.store.KeyCount(); keys != 1 {
		t.Errorf("%d keys", keys)
	}
}

func TestAuditFindsChangedRowsAndIndexes(t *testing.T) {
	for _, id := range []byte{3, 10, 11, 16} { // a space, the sessions, an index, a sum
		f := populated(t, 3, 10)
		var last []byte
		f.db.Scan([]byte{id}, []byte{id + 1}, func(key, _ []byte) bool { last = key; return true })
		f.db.Delete(last)
		if err := f.Audit(database.Unpaced); !errors.As(err, new(table.Mismatch)) {
			t.Errorf("without a key of %d the audit returns %v", id, err)
		}
	}
}

// TestReadsOfANewSession: pebble is asked for the id, and for the count of sessions in its slot, which is not cached
// yet. It is not asked for the keys of the new session.
func TestReadsOfANewSession(t *testing.T) {
	const (
		sessions  = 300
		budgetMax = 2.1 // the rest is for the first lookups in each table
	)
	f := populated(t, sessions, 10)
	takeSnapshot(t, f)
	rig.Must(t, f.Restore(openNewest(t, f)))
	before := f.DatabaseStats().Reads
	for i := sessions; i < 2*sessions; i++ {
		apply(t, f, uint64(i)+2, sessionCommands(i, []byte("value"))...)
	}
	if reads := float64(f.DatabaseStats().Reads-before) / sessions; reads > budgetMax {
		t.Errorf("a new session costs %.2f reads of pebble, want at most %v", reads, budgetMax)
	}
}

func TestOutlineHasTheHashAndTheCounts(t *testing.T) {
	f, outline := populated(t, 100, 100), store.NewOutline()
	rig.Must(t, ReadSnapshot(bytes.NewReader(snapshotFile(t, f)), outline))
	if hash, _, _ := f.HashAt(0); outline.Hash() != hash || outline.Counts().Sessions != 100 || outline.HasSession("s000000") {
		t.Errorf("hash %x, want %x; counts %+v", outline.Hash(), hash, outline.Counts())
	}
}
