package store

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// testStore is the store of all tests. It applies each entry on two engines, and panics if the outcomes differ. The second
// engine keeps only encoded bytes, and its store is opened again after every third entry. It applies every fourth entry
// without results.
type testStore struct {
	*Store
	engine       *watchedEngine
	second       *Store
	secondEngine *storetest.Engine
	reopenFrom   uint64 // an index; it spaces out the openings while they read many rows
	recorder     recorder
}

// watchedEngine counts the changes of all entries but totals and progress.
type watchedEngine struct {
	*table.Memory
	changes uint64
}

func (e *watchedEngine) Swap(key, value, spare []byte) ([]byte, bool) {
	old, existed := e.Memory.Swap(key, value, spare)
	if storetest.TableOf(key) > state.ProgressID && (!existed || !bytes.Equal(old, value)) {
		e.changes++
	}
	return old, existed
}

func (e *watchedEngine) Take(key, spare []byte) ([]byte, bool) {
	old, existed := e.Memory.Take(key, spare)
	if storetest.TableOf(key) > state.ProgressID && existed {
		e.changes++
	}
	return old, existed
}

func (e *watchedEngine) Set(key, value []byte)    { e.Swap(key, value, nil) }
func (e *watchedEngine) Insert(key, value []byte) { e.Swap(key, value, nil) }
func (e *watchedEngine) Delete(key []byte)        { e.Take(key, nil) }

// SummaryBytes gives this engine summaries of a few logins. The second engine has none.
func (e *watchedEngine) SummaryBytes() int { return 4 << 10 }

func mustOpen(e table.Engine) *Store {
	s, err := Open(e)
	if err != nil {
		panic(err)
	}
	return s
}

func newTestStore() *testStore {
	s := &testStore{engine: &watchedEngine{Memory: table.NewMemory()}, secondEngine: storetest.NewEngine(nil)}
	s.Store, s.second = mustOpen(s.engine), mustOpen(s.secondEngine)
	return s
}

// load returns a store with the records of a snapshot.
func load(t fataler, list []*wire.SnapshotRecord) *testStore {
	t.Helper()
	s := newTestStore()
	for _, one := range []*Store{s.Store, s.second} {
		if err := one.Load(source(list)); err != nil {
			t.Fatalf("load: %v", err)
		}
	}
	return s
}

// version is equal for two states of a store if only position and time have changed in between.
func (s *testStore) version() [2]uint64 { return [2]uint64{s.engine.changes, s.Epochs()} }

func (s *testStore) Apply(index uint64, e *wire.Entry) ([]*wire.Result, []state.Event) {
	s.recorder.beforeStep(s.Store)
	results, events := s.Store.Apply(index, e)
	s.recorder.afterStep(s.Store, e, results, nil)
	others, otherEvents := results, []state.Event(nil)
	if index%4 == 0 {
		otherEvents = s.second.ApplyWithoutResults(index, e)
	} else {
		others, otherEvents = s.second.Apply(index, e)
	}
	if !slices.EqualFunc(results, others, func(a, b *wire.Result) bool { return proto.Equal(a, b) }) || len(events) != len(otherEvents) {
		panic(fmt.Sprintf("%v\nhas the outcome %v %v,\nand on the second engine %v %v", e, results, events, others, otherEvents))
	}
	s.compareEngines()
	return results, events
}

func (s *testStore) SetVoters(index uint64, voters []string) []state.Event {
	defer s.compareEngines()
	s.recorder.beforeStep(s.Store)
	defer s.recorder.afterStep(s.Store, nil, nil, voters)
	s.second.SetVoters(index, voters)
	return s.Store.SetVoters(index, voters)
}

func (s *testStore) RecoverAsNewCluster(b Recovery) error {
	defer s.compareEngines()
	_ = s.second.RecoverAsNewCluster(b)
	return s.Store.RecoverAsNewCluster(b)
}

// edit changes the tables at the next index, as a command would.
func (s *testStore) edit(change func(tx *state.Tx)) {
	for _, one := range []*Store{s.Store, s.second} {
		change(one.machine.Begin(one.Index()+1, 0))
		one.machine.Commit()
	}
	s.compareEngines()
}

func (s *testStore) compareEngines() {
	if s.Index()%3 == 0 && s.Index() >= s.reopenFrom {
		s.secondEngine = s.secondEngine.Reopen()
		s.second = mustOpen(s.secondEngine)
		s.reopenFrom = s.Index() + uint64(s.secondEngine.Reads()/30)
	}
	if s.Hash() != s.second.Hash() {
		panic(
			fmt.Sprintf(
				"the hashes of the two engines differ after entry %d:\n%s",
				s.Index(),
				cmp.Diff(storetest.Entries(s.engine), storetest.Entries(s.secondEngine)),
			),
		)
	}
}
