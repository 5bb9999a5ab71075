package operator

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

// fullDisk refuses every write.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, wire.Errorf(wire.Code_UNAVAILABLE, "no space") }

func fillDisk(c *Config) { c.KeepReserve = func(io.Writer, string) io.Writer { return fullDisk{} } }

func TestBackupNeedsNoSpace(t *testing.T) {
	_, client := startOperators(t, func(log *testLog, c *Config) {
		fillDisk(c)
		log.backup = func(w io.Writer) error {
			_, err := io.WriteString(w, "state")
			return err
		}
	})
	var out strings.Builder
	if _, err := client.SaveSnapshot(t.Context(), &out); err != nil || out.String() != "state" {
		t.Errorf("saved %q: %v", &out, err)
	}
}

// TestFailedBackupIsNotTakenForComplete: the client cannot verify an encrypted backup, so it relies on the response.
func TestFailedBackupIsNotTakenForComplete(t *testing.T) {
	for _, sent := range []int{0, 5, 1 << 20} {
		_, client := startOperators(t, func(log *testLog, _ *Config) {
			log.backup = func(w io.Writer) error {
				_, _ = w.Write(make([]byte, sent))
				return errors.New("a row cannot be read")
			}
		})
		if n, err := client.SaveSnapshot(t.Context(), io.Discard); err == nil {
			t.Errorf("%d of %d bytes were saved without an error", n, sent)
		}
	}
}

// stalledState is a state whose backups never end by themselves.
type stalledState struct {
	*testLog
	closed atomic.Bool
}

func (s *stalledState) OpenBackup() fsm.Backup {
	write := func(w io.Writer) error {
		_, err := io.WriteString(w, "state")
		return err
	}
	return fsm.Backup{Write: write, Close: func() { s.closed.Store(true) }}
}

// TestBackupYieldsToErasure: a backup that nobody reads keeps its state until it has delayed an erasure for too long.
func TestBackupYieldsToErasure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := &stalledState{testLog: &testLog{store: store.New()}}
		var swept atomic.Uint64
		status := func() LocalStatus {
			return LocalStatus{Storage: admin.Storage{Erasure: admin.NodeErasure{SweptIndex: swept.Load()}}}
		}
		o := &Operator{cfg: Config{State: state, Local: Local{Status: status}, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler)}}
		o.cells = cellDirectory{&o.cfg}
		content, _, err := o.OpenBackup()
		rig.Must(t, err)
		defer content.Close()
		time.Sleep(wire.EraseWithinDefault)
		swept.Store(1)
		time.Sleep(wire.EraseWithinDefault/erasureDelayDivisor - time.Minute)
		if state.closed.Load() {
			t.Fatal("the backup was ended early")
		}
		time.Sleep(2 * time.Minute)
		if !state.closed.Load() {
			t.Fatal("the backup still holds its state")
		}
		_, err = io.ReadAll(content)
		wantCode(t, err, wire.Code_DEADLINE_EXCEEDED)
	})
}

func TestFilesOfCellsKeepTheReserve(t *testing.T) {
	o := &Operator{cfg: Config{Data: t.TempDir()}}
	fillDisk(&o.cfg)
	_, _, err := cellBackups{o}.spool(func(w io.Writer) error {
		_, err := io.WriteString(w, "state")
		return err
	})
	wantCode(t, err, wire.Code_UNAVAILABLE)
}

// TestBackupYieldsToLowDisk: a backup goes on beside a low disk until it keeps much deleted data.
func TestBackupYieldsToLowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := &stalledState{testLog: &testLog{store: store.New()}}
		state.apply(
			&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster")}}},
			&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "w1", Nonce: []byte("n")}}},
			&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
				Session:    "s",
				Nonce:      []byte("n"),
				SecretHash: []byte("h"),
				TtlUs:      1 << 40,
				Owner:      &wire.Owner{Worker: "w1", Incarnation: 1},
				DeadlineUs: 1 << 20,
			}}},
		)
		status := func() LocalStatus { return LocalStatus{Storage: admin.Storage{DiskLow: true}} }
		o := &Operator{cfg: Config{State: state, Local: Local{Status: status}, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler)}}
		o.cells = cellDirectory{&o.cfg}
		content, _, err := o.OpenBackup()
		rig.Must(t, err)
		defer content.Close()
		time.Sleep(time.Hour)
		if state.closed.Load() {
			t.Fatal("the backup was ended, although nothing was deleted")
		}
		state.mu.Lock()
		state.store = store.New()
		state.mu.Unlock()
		time.Sleep(2 * lowDiskDelayMax)
		if !state.closed.Load() {
			t.Fatal("the backup still holds its state")
		}
		_, err = io.ReadAll(content)
		wantCode(t, err, wire.Code_DEADLINE_EXCEEDED)
	})
}
