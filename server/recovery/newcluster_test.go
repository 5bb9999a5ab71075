package recovery

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func wantCode(t *testing.T, err error, want wire.Code) {
	t.Helper()
	if got := wire.CodeOf(err); got != want {
		t.Fatalf("got %v (%v), want %v", got, err, want)
	}
}

// backupTimeUS is the log time of emptyBackup.
const backupTimeUS = 1000

// emptyBackup returns the backup of a cluster without sessions.
func emptyBackup(t *testing.T) []byte { return backupOf(t, stateAt(&wire.SyncTime{OffsetUs: 1 << 50})) }

// stateAt returns the state of a cluster without sessions, whose voters have reported their clocks.
func stateAt(clocks *wire.SyncTime) *store.Store {
	s := store.New()
	first := &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes), FeatureLevel: wire.FeatureLevel}
	s.Apply(1, &wire.Entry{TimeUs: backupTimeUS, Commands: []*wire.Command{
		{Kind: &wire.Command_InitCluster{InitCluster: first}},
		{Kind: &wire.Command_SyncTime{SyncTime: clocks}},
	}})
	return s
}

func backupOf(t *testing.T, s *store.Store) []byte {
	var file bytes.Buffer
	wantCode(t, fsm.WriteSnapshot(&file, s.Snapshot()), wire.Code_OK)
	return file.Bytes()
}

func newCluster(t *testing.T) NewCluster {
	data := filepath.Join(t.TempDir(), "n1")
	return NewCluster{Data: data, PKI: filepath.Join(data, "pki"), InitPKI: true, Name: "n1", MgmtAddr: "127.0.0.1:7401"}
}

func noLastStep(*store.Store) error { return nil }

// restored returns a data directory on which a node could start.
func restored(t *testing.T) NewCluster {
	c := newCluster(t)
	wantCode(t, restoreFile(t.Context(), c, bytes.NewReader(emptyBackup(t)), noLastStep), wire.Code_OK)
	return c
}

func TestFailedRestoreLeavesNothing(t *testing.T) {
	type attempt struct {
		NewCluster
		file []byte
		last lastStep
	}
	failingStep := func(*store.Store) error { return wire.Errorf(wire.Code_UNAVAILABLE, "no space") }
	for _, c := range []struct {
		name string
		edit func(*attempt)
		want wire.Code
	}{
		{"an address without a port", func(a *attempt) { a.MgmtAddr = "127.0.0.1:0" }, wire.Code_BAD_REQUEST},
		{"a reserved name", func(a *attempt) { a.Name = "ca" }, wire.Code_BAD_REQUEST},
		{"no certificates", func(a *attempt) { a.InitPKI = false }, wire.Code_NOT_INITIALISED},
		{"a backup that is cut off", func(a *attempt) { a.file = a.file[:len(a.file)-1] }, wire.Code_SNAPSHOT_BAD},
		{"an unknown cell", func(a *attempt) { a.Cell = "b" }, wire.Code_UNKNOWN_CELL},
		{"a cluster id without cells", func(a *attempt) { a.ClusterID = "00" }, wire.Code_BAD_REQUEST},
		{"a last step that fails", func(a *attempt) { a.last = failingStep }, wire.Code_UNAVAILABLE},
	} {
		a := attempt{newCluster(t), emptyBackup(t), noLastStep}
		c.edit(&a)
		err := restoreFile(t.Context(), a.NewCluster, bytes.NewReader(a.file), a.last)
		if _, statErr := os.Stat(a.Data); wire.CodeOf(err) != c.want || statErr == nil {
			t.Errorf("%s: got %v, want %v; the directory: %v", c.name, err, c.want, statErr)
		}
	}
}

func TestRestoreKeepsTheDataOfANode(t *testing.T) {
	c := restored(t)
	wantCode(t, restoreFile(t.Context(), c, bytes.NewReader(emptyBackup(t)), noLastStep), wire.Code_BAD_REQUEST)
	wantCode(t, recoverDir(c, true, func(*offline.Survivor, bool) {}), wire.Code_OK)
}

// The store keeps the TTLs of sessions across the next jump of time if it has recorded the moment of the restore.
func TestRestorePausesTTLsByDefault(t *testing.T) {
	for countTime, want := range map[bool]uint64{false: backupTimeUS, true: 0} {
		c := newCluster(t)
		c.CountTime = countTime
		check := func(st *store.Store) error {
			if got := st.WallClock().GetRestoredUs(); got != want {
				t.Errorf("with CountTime %t, TTLs are paused at %d, want %d", countTime, got, want)
			}
			return nil
		}
		wantCode(t, restoreFile(t.Context(), c, bytes.NewReader(emptyBackup(t)), check), wire.Code_OK)
	}
}

func TestRecoverFails(t *testing.T) {
	visit := func(_ *offline.Survivor, recovered bool) {
		if recovered {
			t.Error("a recovery that must fail has succeeded")
		}
	}
	wantCode(t, recoverDir(newCluster(t), false, visit), wire.Code_BAD_REQUEST)

	c := restored(t)
	lock, err := datadir.LockDir(c.Data)
	wantCode(t, err, wire.Code_OK)
	wantCode(t, recoverDir(c, false, visit), wire.Code_UNAVAILABLE)
	wantCode(t, lock.Close(), wire.Code_OK)

	c.PKI = t.TempDir()
	wantCode(t, recoverDir(c, false, visit), wire.Code_NOT_INITIALISED)
}

func TestInspectRefusesABadBackup(t *testing.T) {
	file := emptyBackup(t)
	for _, bad := range [][]byte{nil, []byte("not a backup"), file[:len(file)-1]} {
		wantCode(t, visitCells(bytes.NewReader(bad), nil, func(backup.Info, *store.Store) {}), wire.Code_SNAPSHOT_BAD)
	}
}
