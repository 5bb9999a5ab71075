package raftlog

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

// slowDisk is a log and a stable store; a sync lasts until synced is closed.
type slowDisk struct {
	raft.InmemStore
	synced   chan struct{}
	err      error
	unsynced int // appends whose sync was left for later
}

func (d *slowDisk) StoreUnsynced(logs []*raft.Log) (func() error, error) {
	d.unsynced++
	return func() error {
		<-d.synced
		return d.err
	}, d.StoreLogs(logs)
}

func newSlowDisk(t *testing.T, parallel bool) (*slowDisk, *Log, raft.StableStore) {
	d := &slowDisk{InmemStore: *raft.NewInmemStore(), synced: make(chan struct{})}
	l, err := NewLog(d, &Guard{Clock: env.OSClock{}, Fail: func(error) {}}, new(Boundary), func() bool { return parallel })
	rig.Must(t, err)
	return d, l, l.GuardStableStore(d, nil)
}

// TestSyncGoesBeforeTheNextWrite: nothing is written, and so nothing more is said, while
// an append is not synced.
func TestSyncGoesBeforeTheNextWrite(t *testing.T) {
	for what, write := range map[string]func(*Log, raft.StableStore) error{
		"append": func(l *Log, _ raft.StableStore) error { return l.StoreLog(&raft.Log{Index: 2}) },
		"config": func(l *Log, _ raft.StableStore) error {
			return l.StoreLog(&raft.Log{Index: 2, Type: raft.LogNoop})
		},
		"vote": func(_ *Log, s raft.StableStore) error { return s.Set([]byte("vote"), []byte("me")) },
		"term": func(_ *Log, s raft.StableStore) error { return s.SetUint64([]byte("term"), 2) },
	} {
		for _, failure := range []error{nil, errors.New("input/output error")} {
			t.Run(what, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d, l, s := newSlowDisk(t, true)
					d.err = failure
					rig.Must(t, l.StoreLog(&raft.Log{Index: 1}))
					done := make(chan error, 1)
					go func() { done <- write(l, s) }()
					synctest.Wait()
					if len(done) > 0 {
						t.Fatal("written before the sync")
					}
					close(d.synced)
					if err := <-done; (err != nil) != (failure != nil) {
						t.Errorf("the sync ended with %v, the write with %v", failure, err)
					}
					l.WaitForSyncGoroutines()
				})
			})
		}
	}
}

// TestSynced: an entry that was sent early is not on this server's disk before its sync.
func TestSynced(t *testing.T) {
	for name, failure := range map[string]error{"synced": nil, "failed": errors.New("input/output error")} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, l, _ := newSlowDisk(t, true)
				d.err = failure
				rig.Must(t, l.StoreLogs([]*raft.Log{{Index: 7}, {Index: 8}}))
				rig.Must(t, l.WaitUntilSynced(6, nil))
				ended := make(chan struct{})
				close(ended)
				if err := l.WaitUntilSynced(7, ended); !errors.Is(err, errUnsynced) {
					t.Errorf("given up: %v, want %v", err, errUnsynced)
				}
				done := make(chan error, 1)
				go func() { done <- l.WaitUntilSynced(7, nil) }()
				synctest.Wait()
				if len(done) > 0 {
					t.Fatal("reported before the sync")
				}
				close(d.synced)
				if err := <-done; !errors.Is(err, failure) {
					t.Errorf("%v, want %v", err, failure)
				}
				l.WaitForSyncGoroutines()
			})
		})
	}
}

// TestWhatIsSentEarly: commands, where it takes another server to commit.
func TestWhatIsSentEarly(t *testing.T) {
	for _, c := range []struct {
		name     string
		parallel bool
		logs     []*raft.Log
		want     int
	}{
		{"commands", true, []*raft.Log{{Index: 1}, {Index: 2}}, 1},
		{"a change of the servers", true, []*raft.Log{{Index: 1}, {Index: 2, Type: raft.LogNoop}}, 0},
		{"alone", false, []*raft.Log{{Index: 1}}, 0},
	} {
		d, l, _ := newSlowDisk(t, c.parallel)
		close(d.synced)
		rig.Must(t, l.StoreLogs(c.logs))
		l.WaitForSyncGoroutines()
		if d.unsynced != c.want {
			t.Errorf("%s: %d appends were sent before they were synced, want %d", c.name, d.unsynced, c.want)
		}
	}
}

// TestWALSyncsLater: an append whose sync is left for later is synced by that, or
// before its segment counts as full.
func TestWALSyncsLater(t *testing.T) {
	files := &syncedFiles{FS: fs.New()}
	logs, _, _, closer, err := WALDisk{Files: files, SegmentBytes: testSegment}.Open(t.TempDir())
	rig.Must(t, err)
	defer func() { rig.Must(t, closer.Close()) }()
	l := logs.(*walLog)
	store := func(e *raft.Log) func() error {
		t.Helper()
		sync, err := l.StoreUnsynced([]*raft.Log{e})
		rig.Must(t, err)
		return sync
	}
	sync := store(testEntry(1))
	if files.has(t, testEntry(1)) {
		t.Error("synced at once")
	}
	rig.Must(t, sync())
	if !files.has(t, testEntry(1)) {
		t.Error("not synced later")
	}
	large := testEntry(2)
	large.Data = make([]byte, testSegment)
	sync = store(large)
	rig.Must(t, l.StoreLog(testEntry(3))) // waits for the new segment
	if !files.has(t, large) {
		t.Error("a segment became full before its last append was synced")
	}
	rig.Must(t, sync())
}

// failingFiles are segments whose syncs fail.
type failingFiles struct{ types.VFS }

type failingFile struct{ types.WritableFile }

func (f failingFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	w, err := f.VFS.Create(dir, name, size)
	return failingFile{w}, err
}

func (failingFile) Sync() error { return errors.New("input/output error") }

// TestWALFailedSyncIsNoMark: the log may end before an append whose sync failed.
func TestWALFailedSyncIsNoMark(t *testing.T) {
	logs, _, _, closer, err := WALDisk{Files: failingFiles{fs.New()}, SegmentBytes: testSegment}.Open(t.TempDir())
	rig.Must(t, err)
	l := logs.(*walLog)
	sync, err := l.StoreUnsynced([]*raft.Log{testEntry(1)})
	rig.Must(t, err)
	if sync() == nil || closer.Close() == nil {
		t.Error("a failed sync is not reported")
	}
	if l.vote.state.Load().Mark != 0 {
		t.Errorf("the log is said to reach %d", l.vote.state.Load().Mark)
	}
}
