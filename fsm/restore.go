package fsm

import (
	"cmp"
	"fmt"
	"io"
	"runtime"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/store"
)

// keptDivisor divides the byte budget. A state up to that size stays in memory, and readable, while
// its replacement is loaded.
const keptDivisor = 8

// reopener is a snapshot file that can be read a second time.
type reopener interface {
	Reopen() (io.ReadCloser, error)
}

// Restore replaces the state with a snapshot, after verifying all of it (S11). On error the state is
// unchanged.
//
// If the present state is large, and rc has the method Reopen() (io.ReadCloser, error), the two states
// are never in memory together: Restore verifies the file, drops the present state, and reads the file
// again. Readers wait meanwhile. It panics if the verified file cannot be loaded.
func (f *FSM) Restore(rc io.ReadCloser) error {
	f.restoring.Store(true)
	defer f.restoring.Store(false)
	file := &byteCounter{r: rc}
	var err error
	if again := reopenerOf(rc); again != nil && f.hasLargeState() {
		err = f.loadInPlace(file, again)
		_ = rc.Close() // the state has changed already
	} else {
		var s *store.Store
		s, err = ReadSnapshot(file)
		if err = cmp.Or(err, rc.Close()); err == nil {
			f.mu.Lock()
			f.setStore(s)
			f.mu.Unlock()
		}
	}
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	index := f.store.Index() // no lock: only this goroutine changes the store
	f.backlog.recordSnapshot(f.backlog.total(), file.n)
	f.log.Info("restored a snapshot", "index", index)
	f.subs.notify(index, []store.Event{{Kind: store.EventRestored}})
	f.watchers.wakeAll()
	f.keys.notify(index, []store.KeyEvent{{Kind: store.KeysMissed}})
	return nil
}

// Restoring reports whether Restore is running. It never waits for the state's lock.
func (f *FSM) Restoring() bool { return f.restoring.Load() }

// reopenerOf returns rc, or the file inside Raft's wrapper, if it can be reopened. Otherwise it returns nil.
func reopenerOf(rc io.ReadCloser) reopener {
	if w, ok := rc.(raft.ReadCloserWrapper); ok {
		rc = w.WrappedReadCloser()
	}
	again, _ := rc.(reopener)
	return again
}

func (f *FSM) hasLargeState() (large bool) {
	f.View(func(s *store.Reader) {
		used, limit := s.ByteBudget()
		large = used > limit/keptDivisor
	})
	return large
}

// loadInPlace verifies file, and then replaces the state with the content of the reopened file.
func (f *FSM) loadInPlace(file io.Reader, again reopener) error {
	if err := verifySnapshot(file); err != nil {
		return err
	}
	second, err := again.Reopen()
	if err != nil {
		return err
	}
	defer second.Close()
	f.log.Info("dropping the state to make room for a snapshot; this node pauses until that is loaded")
	f.mu.Lock() // not deferred: after the panic below no reader may continue
	f.store = nil
	runtime.GC() // the new state reuses the memory
	s, err := ReadSnapshot(second)
	if err != nil {
		panic(fmt.Sprintf("baton: cannot load a snapshot whose checksums are right: %v. This node stops, because it has "+
			"dropped its state. If it does not start again, remove its data directory and let it join again under a new id.", err))
	}
	f.setStore(s)
	f.mu.Unlock()
	return nil
}

// setStore replaces the state. f.mu is held.
func (f *FSM) setStore(s *store.Store) {
	f.store = s
	f.hashes.reset()
	f.hashes.add(point{s.Index(), s.Hash()})
}
