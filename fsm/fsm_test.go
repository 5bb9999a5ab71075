package fsm

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

func mustPanic(t *testing.T, want string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
			t.Errorf("panic %q, want one with %q", got, want)
		}
	}()
	f()
}

// S5: an entry that cannot be read, or of an unknown kind, halts the node; the
// message names the entry and what to do.
func TestUnreadableEntryHalts(t *testing.T) {
	f := populated(t, 1, 1)
	hash, at, _ := f.HashAt(0)
	for name, data := range map[string][]byte{
		"garbage": {1, 0xff}, "empty": nil, "version": {9}, "kind": {1, 0x1a, 3, 0xfa, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			mustPanic(t, "cannot read log entry 77 ", func() { f.Apply(&raft.Log{Index: 77, Data: data}) })
			mustPanic(t, "upgrade this node", func() { f.Apply(&raft.Log{Index: 77, Data: data}) })
		})
	}
	mustPanic(t, "log entry 1 comes after entry 2", func() { f.Apply(&raft.Log{Index: 1, Data: encode(t)}) })
	if h, a, _ := f.HashAt(0); h != hash || a != at {
		t.Fatal("something was applied")
	}
	// The lock is free: the node can still be looked at while it stops.
	f.View(func(*state.Reader) {})
}

func TestOtherLogTypesAreIgnored(t *testing.T) {
	f := populated(t, 1, 1)
	if res := f.Apply(&raft.Log{Index: 50, Type: raft.LogNoop}).([]*wire.Result); res != nil {
		t.Fatalf("results %v", res)
	}
}

// A refused command is a result, and does not stop the rest of its entry.
func TestRefusalsAreResults(t *testing.T) {
	f := populated(t, 1, 1)
	res := f.Apply(&raft.Log{Index: 3, Data: encodeFor(t, f, 3, writeCommand(9, 1, nil), writeCommand(0, 2, nil))}).([]*wire.Result)
	if res[0].Code != wire.Code_UNKNOWN_SESSION || res[1].Code != wire.Code_OK || res[1].Position != 3<<12|1 {
		t.Fatalf("results %v", res)
	}
}

func TestSubscribe(t *testing.T) {
	f := onDisk(t, nil, raft.NewInmemSnapshotStore())
	var got []string
	f.Subscribe(func(index uint64, ev []state.Event) {
		f.View(func(s *state.Reader) { // outside the lock, and after the entry
			got = append(got, fmt.Sprint("a", index, s.Index(), ev))
		})
	})
	f.Subscribe(func(index uint64, _ []state.Event) { got = append(got, fmt.Sprint("b", index)) })
	apply(t, f, 4, initCommands()...)
	apply(t, f, 6)
	takeSnapshot(t, f)
	rig.Must(t, f.Restore(openNewest(t, f)))
	want := fmt.Sprint([]string{
		fmt.Sprint("a", 4, 4, []state.Event{{Kind: state.EventCluster}, {Kind: state.EventWorker, Worker: "w1"}}), "b4",
		fmt.Sprint("a", 6, 6, []state.Event{}), "b6",
		fmt.Sprint("a", 6, 6, []state.Event{{Kind: state.EventRestored}}), "b6",
	})
	if fmt.Sprint(got) != want {
		t.Fatalf("got  %v\nwant %v", got, want)
	}
}

func TestHashAt(t *testing.T) {
	f := New(nil)
	if hash, at, ok := f.HashAt(0); !ok || at != 0 || hash == 0 {
		t.Fatalf("an empty FSM: %x %d %v", hash, at, ok)
	}
	if _, _, ok := f.HashAt(1); ok {
		t.Fatal("a hash of what has not happened")
	}
	hashes := map[uint64]uint64{}
	apply(t, f, 3, initCommands()...)
	for i := range 10 { // indexes 10, 13, …: others are raft's own
		index := uint64(10 + 3*i)
		apply(t, f, index, &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})
		hashes[index], _, _ = f.HashAt(0)
	}
	for index := uint64(10); index <= 37; index++ {
		want := 10 + (index-10)/3*3
		if hash, at, ok := f.HashAt(index); !ok || at != want || hash != hashes[want] {
			t.Errorf("index %d: %x at %d %v, want %x at %d", index, hash, at, ok, hashes[want], want)
		}
	}
	if _, _, ok := f.HashAt(38); ok {
		t.Error("a hash of what has not happened")
	}
	if _, _, ok := f.HashAt(2); ok {
		t.Error("a hash from before the first entry")
	}
}

func TestRingWrapsAround(t *testing.T) {
	var r hashHistory
	if _, ok := r.findAtOrBefore(0); ok {
		t.Fatal("an empty ring has a point")
	}
	for i := range uint64(3*hashHistorySize + 5) {
		r.add(point{index: 2*i + 2, hash: i})
		if p, ok := r.findAtOrBefore(2*i + 2); !ok || p.hash != i {
			t.Fatalf("the newest: %v %v", p, ok)
		}
	}
	newest := uint64(3*hashHistorySize + 4)
	oldest := newest - hashHistorySize + 1
	for _, tc := range []struct {
		index uint64
		hash  uint64
		ok    bool
	}{
		{2*oldest + 1, 0, false}, {2*oldest + 2, oldest, true}, {2*oldest + 3, oldest, true},
		{2*newest + 1, newest - 1, true}, {2*newest + 3, 0, false},
	} {
		if p, ok := r.findAtOrBefore(tc.index); ok != tc.ok || p.hash != tc.hash {
			t.Errorf("index %d: %v %v, want %d %v", tc.index, p, ok, tc.hash, tc.ok)
		}
	}
}

// View, HashAt, Snapshot and Apply side by side. Run with -race.
func TestConcurrentReaders(t *testing.T) {
	f := populated(t, 10, 10)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				f.View(func(s *state.Reader) {
					s.Row("s000001")
					s.Sessions(state.Page{Limit: 5})
					s.OwnerlessSessions(state.Page{Limit: 5})
					s.Counts()
				})
				f.HashAt(5)
			}
		})
	}
	for i := range uint64(100) {
		apply(t, f, 100+i, writeCommand(1, 2+i, []byte("v")))
		if i%20 == 0 {
			snap, err := f.Snapshot()
			if err != nil {
				t.Fatal(err)
			}
			wg.Go(func() {
				snap.Release()
			})
		}
	}
	close(stop)
	wg.Wait()
}
