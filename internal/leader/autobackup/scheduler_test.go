package autobackup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/server/backup"
)

const ownCluster = "aa"

// fixture is a cluster's shared folder, in virtual time. Backups are hourly, and three are kept.
type fixture struct {
	backup.Folder
	t     *testing.T
	start time.Time
	index atomic.Uint64
	// The hooks run before a majority confirms the state, and before an upload.
	beforeCatchUp, beforePut atomic.Pointer[func() error]
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Folder: backup.Folder(t.TempDir()), t: t, start: time.Now()}
		f.index.Store(100)
		test(f)
	})
}

func setHook(hook *atomic.Pointer[func() error], fn func() error) { hook.Store(&fn) }

func runHook(hook *atomic.Pointer[func() error]) error {
	if fn := hook.Load(); fn != nil {
		return (*fn)()
	}
	return nil
}

func (f *fixture) Put(ctx context.Context, name string, data io.Reader) error {
	if err := runHook(&f.beforePut); err != nil {
		return err
	}
	return f.Folder.Put(ctx, name, data)
}

// startNode runs a Scheduler that is not the leader.
func (f *fixture) startNode() *Scheduler { return f.startNodeOf("", nil, func() uint64 { return 0 }) }

// startNodeOf is startNode for one of several cells. sum returns the checksum of the cell's next snapshot.
func (f *fixture) startNodeOf(cell string, cells []string, sum func() uint64) *Scheduler {
	s := New(Config{
		Target: f, Every: time.Hour, Keep: 3, Timeout: 20 * time.Minute, ClusterID: []byte{0xaa},
		CatchUp: func(context.Context) (uint64, error) { return f.index.Add(1), runHook(&f.beforeCatchUp) },
		Open: func() (io.ReadCloser, backup.Info, error) {
			return io.NopCloser(strings.NewReader("state")), backup.Info{Cell: cell, Sum: sum()}, nil
		},
		Cells: func() (string, []string) { return cell, cells },
		Wall:  time.Now, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
	})
	go s.Run(f.t.Context())
	return s
}

func (f *fixture) lead(s *Scheduler) (stepDown func()) {
	term, cancel := context.WithCancel(f.t.Context())
	s.Lead(term)
	return cancel
}

// expectAt advances the time to a minute, and checks the minutes of the cluster's backups.
func (f *fixture) expectAt(minute int, want ...int) {
	f.t.Helper()
	time.Sleep(time.Until(f.timeOf(minute)))
	synctest.Wait()
	list, err := backup.List(f.t.Context(), f)
	var got []int
	for _, b := range list {
		if b.ClusterID == ownCluster {
			got = append(got, int(b.Time.Sub(f.start).Minutes()))
		}
	}
	if err != nil || !slices.Equal(got, want) {
		f.t.Fatalf("at minute %d the backups are of minutes %v, want %v; error %v", minute, got, want, err)
	}
}

func (f *fixture) timeOf(minute int) time.Time {
	return f.start.Add(time.Duration(minute) * time.Minute)
}

func (f *fixture) plant(name string) (path string) {
	path = filepath.Join(f.String(), name)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		f.t.Fatal(err)
	}
	return path
}

func TestOneBackupPerIntervalAcrossLeaders(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.startNode(), f.startNode()
		f.expectAt(10)
		stepDown := f.lead(a)
		f.expectAt(30, 10)
		if last := b.Status().Last; !last.Equal(f.timeOf(10)) {
			f.t.Errorf("the follower reports the backup of %v", last)
		}
		stepDown()
		stepDown = f.lead(b)
		f.expectAt(69, 10)
		f.expectAt(100, 10, 70)
		stepDown()
		f.lead(f.startNode()) // a node that has restarted
		f.expectAt(129, 10, 70)
		f.expectAt(200, 70, 130, 190)
	})
}

func TestOnlyOwnFilesAreDeleted(t *testing.T) {
	withFixture(t, func(f *fixture) {
		foreign := backup.Info{Time: f.start, ClusterID: "bb", Index: 1}.Name()
		ofNextLeader := backup.Info{Time: f.start, ClusterID: ownCluster, Index: 1000}.Name()
		kept := []string{f.plant(foreign), f.plant(foreign + ".part"), f.plant("manual.snap"), f.plant(ofNextLeader + ".part")}
		partial := f.plant(backup.Info{Time: f.start, ClusterID: ownCluster, Index: 1}.Name() + ".part")
		f.lead(f.startNode())
		f.expectAt(1, 0)
		f.expectAt(250, 120, 180, 240)
		for _, path := range kept {
			if _, err := os.Stat(path); err != nil {
				f.t.Error(err)
			}
		}
		if _, err := os.Stat(partial); err == nil {
			f.t.Error("the partial backup remains")
		}
	})
}

func TestFailuresAreRetriedAndDeleteNothing(t *testing.T) {
	for _, step := range []string{"no majority", "no upload"} {
		withFixture(t, func(f *fixture) {
			s, hook := f.startNode(), &f.beforeCatchUp
			if step == "no upload" {
				hook = &f.beforePut
			}
			f.lead(s)
			f.expectAt(150, 0, 60, 120)
			setHook(hook, func() error { return errors.New(step) })
			f.expectAt(200, 0, 60, 120)
			// The attempts were 0, 10, 30, 70, 150, 310, 610 and 910 seconds after minute 180.
			if st := s.Status(); st.Failures != 8 || !strings.Contains(st.Error, step) || !st.Last.Equal(f.timeOf(120)) {
				f.t.Errorf("%s: %+v", step, st)
			}
			hook.Store(nil)
			f.expectAt(210, 60, 120, 200)
			if st := s.Status(); st.Error != "" {
				f.t.Errorf("%s: after a success: %+v", step, st)
			}
		})
	}
}

// A process may be paused after a majority has confirmed its state.
func TestOldStateGetsNoNewTime(t *testing.T) {
	withFixture(t, func(f *fixture) {
		setHook(&f.beforeCatchUp, func() error { time.Sleep(15 * time.Minute); return nil })
		f.lead(f.startNode())
		f.expectAt(16, 0)
	})
}

func TestHungTargetTimesOut(t *testing.T) {
	withFixture(t, func(f *fixture) {
		release := make(chan error)
		setHook(&f.beforePut, func() error { return <-release })
		s := f.startNode()
		f.lead(s)
		f.expectAt(21)
		if st := s.Status(); st.Failures != 1 || !strings.Contains(st.Error, "no response") {
			f.t.Errorf("%+v", st)
		}
		f.beforePut.Store(nil)
		close(release) // the abandoned upload must not complete
		f.expectAt(22, 21)
	})
}

func TestWrongClockDoesNotStopBackups(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.plant(backup.Info{Time: f.timeOf(9000), ClusterID: ownCluster, Index: 1}.Name())
		f.lead(f.startNode())
		f.expectAt(61, 9000, 0, 60)
		f.expectAt(121, 0, 60, 120)
	})
}

func TestCellsWriteSets(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var moved atomic.Uint64 // added to the next checksum of cell b, as if a slot had moved
		cells := []string{"first", "b"}
		first := f.startNodeOf("first", cells, func() uint64 { return 7 })
		b := f.startNodeOf("b", cells, func() uint64 { return moved.Swap(0) - 7 })
		expectSets := func(minute int, want string) {
			t.Helper()
			time.Sleep(time.Until(f.timeOf(minute)))
			synctest.Wait()
			list, _ := backup.List(t.Context(), f)
			var got []string
			for _, set := range backup.Sets(list) {
				got = append(got, fmt.Sprint(set[0].Time.Sub(f.start), " ", len(set), " ", set.IsComplete()))
			}
			if strings.Join(got, ", ") != want {
				t.Fatalf("at minute %d the sets are %q, want %q", minute, got, want)
			}
		}
		stopFirst := f.lead(first)
		expectSets(5, "0s 1 false")
		f.lead(b) // a late leader completes the set
		expectSets(10, "0s 2 true")
		moved.Store(1)
		expectSets(70, "0s 2 true, 1h0m0s 2 false, 1h0m10s 2 true")

		stopFirst()
		expectSets(330, "0s 1 false, 1h0m0s 1 false, 1h0m10s 2 true, 3h0m0s 1 false, 4h0m0s 1 false, 5h0m0s 1 false")
		if st := b.Status(); !strings.Contains(st.Error, "lacks the cells first") || st.Failures != 4 ||
			!st.Last.Equal(f.timeOf(60).Add(setStep)) {
			t.Fatalf("status without the first cell: %+v", st)
		}
		f.lead(first)
		expectSets(370, "1h0m10s 1 false, 4h0m0s 1 false, 5h0m0s 2 true, 6h0m0s 2 true")
		if st := b.Status(); st.Error != "" || !st.Last.Equal(f.timeOf(360)) {
			t.Fatalf("status with all cells: %+v", st)
		}
	})
}

func TestBackupToAFolderKeepsTheReserve(t *testing.T) {
	dir := t.TempDir()
	noRoom := errors.New("no room")
	s := New(Config{
		Target: backup.Folder(dir), Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
		CatchUp: func(context.Context) (uint64, error) { return 1, nil },
		Open: func() (io.ReadCloser, backup.Info, error) {
			return io.NopCloser(strings.NewReader("state")), backup.Info{}, nil
		},
		KeepReserve: func(io.Writer, string) io.Writer {
			r, full := io.Pipe()
			r.CloseWithError(noRoom)
			return full
		},
	})
	_, err := s.writeBackup(t.Context(), backup.Info{Time: time.Now()})
	if left, _ := os.ReadDir(dir); !errors.Is(err, noRoom) || len(left) > 0 {
		t.Errorf("error %v, files %v", err, left)
	}
}
