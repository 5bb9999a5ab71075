package fsm

import (
	"bytes"
	"io"
	"testing"
	"weak"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// reopenable is a snapshot file in memory. onLoad runs at each read of the reopened file.
type reopenable struct {
	io.ReadCloser
	data   []byte
	onLoad func()
}

func newReopenable(data []byte, onLoad func()) reopenable {
	return reopenable{io.NopCloser(bytes.NewReader(data)), data, onLoad}
}

func (r reopenable) Reopen() (io.ReadCloser, error) {
	return io.NopCloser(observedReader{bytes.NewReader(r.data), r.onLoad}), nil
}

type observedReader struct {
	io.Reader
	onRead func()
}

func (r observedReader) Read(p []byte) (int, error) {
	r.onRead()
	return r.Reader.Read(p)
}

// nearlyFull returns an FSM whose one session takes half of the byte budget.
func nearlyFull(t *testing.T) *FSM {
	f, cmds := New(nil), initCommands()
	cmds[0].GetInitCluster().ByteBudget = 1 << 20
	apply(t, f, 1, cmds...)
	apply(t, f, 2, sessionCommands(0, make([]byte, 1<<19))...)
	return f
}

func TestLargeStateIsDroppedBeforeTheNextIsLoaded(t *testing.T) {
	f, source := nearlyFull(t), populated(t, 3000, 500)
	var old weak.Pointer[byte]
	f.View(func(s *store.Reader) { old = weak.Make(&s.Row("s000000").GetState()[0].GetValue()[0]) })
	loaded := false
	err := f.Restore(newReopenable(snapshotFile(t, source), func() {
		if loaded = true; old.Value() != nil {
			t.Error("the old state is still in memory")
		}
		if f.mu.TryRLock() {
			f.mu.RUnlock()
			t.Error("readers do not wait")
		}
	}))
	want, _, _ := source.HashAt(0)
	if got, _, _ := f.HashAt(0); err != nil || !loaded || got != want {
		t.Errorf("error %v, reopened: %v, hash %x, want %x", err, loaded, got, want)
	}
}

// TestLargeStateSurvivesABadSnapshot: the file is verified before the state is dropped (S11).
func TestLargeStateSurvivesABadSnapshot(t *testing.T) {
	good := snapshotFile(t, populated(t, 3000, 500))
	flipped := bytes.Clone(good)
	flipped[len(flipped)-1] ^= 1
	for name, file := range map[string][]byte{"flipped bit": flipped, "cut in a block": good[:len(good)-1], "no blocks": good[:len(fileMagic)+4]} {
		f := nearlyFull(t)
		want, _, _ := f.HashAt(0)
		err := f.Restore(newReopenable(file, func() { t.Errorf("%s: the file is loaded", name) }))
		if got, _, _ := f.HashAt(0); wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD || got != want {
			t.Errorf("%s: error %v, hash %x, want %x", name, err, got, want)
		}
	}
}
