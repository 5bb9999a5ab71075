package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

var owner = &wire.Owner{Worker: "w1", Incarnation: 1}

func initCommands() []*wire.Command {
	return []*wire.Command{
		{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster"), RedisBudget: 1 << 40}}},
		{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "w1", Name: "n", Nonce: []byte("nonce")}}},
	}
}

// sessionCommands returns commands that open session i and write to it. If
// sessions are opened in order, the epoch is i+2.
func sessionCommands(i int, value []byte) []*wire.Command {
	id, epoch := fmt.Sprintf("s%06d", i), uint64(i)+2
	return []*wire.Command{
		{Kind: &wire.Command_Open{Open: &wire.OpenSession{
			Session: id, Nonce: []byte(id), SecretHash: []byte("h"), TtlUs: 1 << 30, Owner: owner, DeadlineUs: 1,
		}}},
		{Kind: &wire.Command_Attach{Attach: &wire.Attach{
			Session: id, Epoch: epoch, Owner: owner, Number: 1, Client: []byte("c"), Fresh: true,
		}}},
		writeCommand(i, 1, value),
	}
}

func writeCommand(i int, seq uint64, value []byte) *wire.Command {
	w := &wire.Write{
		Session: fmt.Sprintf("s%06d", i), Epoch: uint64(i) + 2, Owner: owner,
		Origin:  &wire.Write_Client{Client: &wire.ClientOrigin{Instance: []byte("c"), Seq: seq, Prev: seq - 1, Ack: seq}},
		Changes: []*wire.Change{{Key: "key", Value: value}}, Reply: &wire.Reply{Seq: seq, Payload: []byte("reply")},
	}
	w.Digest = wire.Digest(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

func encode(t testing.TB, cmds ...*wire.Command) []byte {
	t.Helper()
	b, err := EncodeEntry(&wire.Entry{TimeUs: 1, WallUs: 2, Commands: cmds})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// encodeFor encodes the entry at index for f. Each Write names the state that it will find there.
func encodeFor(t testing.TB, f *FSM, index uint64, cmds ...*wire.Command) []byte {
	t.Helper()
	changed := map[string]uint64{}
	for place, c := range cmds {
		if w := c.GetWrite(); w != nil {
			var sum state.Summary
			f.View(func(s *state.Reader) { sum, _ = s.Session(w.Session) })
			w.Seen = max(sum.Change, changed[w.Session])
		}
		changed[c.Session()] = state.CommandPosition(index, place)
	}
	return encode(t, cmds...)
}

func apply(t testing.TB, f *FSM, index uint64, cmds ...*wire.Command) []*wire.Result {
	t.Helper()
	results := f.Apply(&raft.Log{Index: index, Data: encodeFor(t, f, index, cmds...)}).([]*wire.Result)
	if len(results) != len(cmds) {
		t.Fatalf("%d results for %d commands", len(results), len(cmds))
	}
	for i, res := range results {
		if res.Code != wire.Code_OK {
			t.Fatalf("%v: %v", cmds[i], res)
		}
	}
	return results
}

// populated has n sessions with a value of size bytes each.
func populated(t testing.TB, n, size int) *FSM {
	t.Helper()
	f := onDisk(t, vfs.NewMem(), raft.NewInmemSnapshotStore())
	apply(t, f, 1, initCommands()...)
	for i := range n {
		value := make([]byte, size)
		for j := range value {
			value[j] = byte(i * j) // compressible, but not all the same
		}
		apply(t, f, uint64(i)+2, sessionCommands(i, value)...)
	}
	return f
}

func snapshotFile(t testing.TB, f *FSM) []byte {
	t.Helper()
	var snap *state.Snapshot
	f.mu.Lock()
	snap = f.store.Snapshot()
	f.mu.Unlock()
	defer snap.Close()
	var b bytes.Buffer
	if err := WriteSnapshot(&b, snap); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func readSnapshot(r io.Reader) (*store.Store, error) {
	s := store.New()
	if err := ReadSnapshot(r, s); err != nil {
		return nil, err
	}
	return s, nil
}

// onDisk starts an FSM as a node does. A nil fs stands for a temporary directory.
func onDisk(t testing.TB, fs vfs.FS, snaps raft.SnapshotStore) *FSM {
	t.Helper()
	return onDiskWith(t, database.Config{FS: fs}, snaps)
}

// onDiskWith is onDisk with further settings.
func onDiskWith(t testing.TB, cfg database.Config, snaps raft.SnapshotStore) *FSM {
	t.Helper()
	f := New(nil)
	cfg.Path, cfg.OnFailure = "state", func(err error) { t.Error(err) }
	if cfg.FS == nil {
		cfg.Path = t.TempDir()
	}
	t.Cleanup(f.Close)
	_, err := f.OpenDatabase(cfg, snaps, func() {})
	rig.Must(t, err)
	if f.snapshots.newest() != nil {
		rig.Must(t, f.CheckCheckpoint(false))
		rig.Must(t, f.Restore(openNewest(t, f)))
	}
	rig.Must(t, f.RemoveUnusedFiles())
	return f
}

func newSink(t testing.TB, f *FSM) raft.SnapshotSink {
	t.Helper()
	_, index, _ := f.HashAt(0)
	sink, err := f.snapshots.Create(1, index, snapshotTerms.Add(1), raft.Configuration{}, 0, nil)
	rig.Must(t, err)
	return sink
}

// snapshotTerms makes the ids of snapshots differ.
var snapshotTerms atomic.Uint64

func takeSnapshot(t testing.TB, f *FSM) {
	t.Helper()
	snap, err := f.Snapshot()
	rig.Must(t, err)
	defer snap.Release()
	rig.Must(t, snap.Persist(newSink(t, f)))
}

func openNewest(t testing.TB, f *FSM) io.ReadCloser {
	t.Helper()
	listed, err := f.snapshots.List()
	rig.Must(t, err)
	_, stream, err := f.snapshots.Open(listed[0].ID)
	rig.Must(t, err)
	return stream
}

// streamOf returns the newest snapshot as a leader sends it.
func streamOf(t testing.TB, f *FSM) []byte {
	t.Helper()
	stream := openNewest(t, f)
	defer stream.Close()
	b, err := io.ReadAll(stream)
	rig.Must(t, err)
	return b
}

// install does what Raft does with the stream of a leader.
func install(t testing.TB, f *FSM, stream []byte) error {
	t.Helper()
	sink := newSink(t, f)
	if _, err := io.Copy(sink, iotest.HalfReader(bytes.NewReader(stream))); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	return f.Restore(openNewest(t, f))
}
