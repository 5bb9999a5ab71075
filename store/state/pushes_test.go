package state

import (
	"bytes"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// tombstoneEngine counts the deleted keys in the ranges of its scans. An engine on disk has to step over them.
type tombstoneEngine struct {
	*table.Memory
	deleted [][]byte
	passed  int
}

func (e *tombstoneEngine) Take(key, spare []byte) ([]byte, bool) {
	e.deleted = append(e.deleted, bytes.Clone(key))
	return e.Memory.Take(key, spare)
}

func (e *tombstoneEngine) Scan(from, to []byte, yield func(key, value []byte) bool) {
	for _, key := range e.deleted {
		if bytes.Compare(from, key) <= 0 && bytes.Compare(key, to) < 0 {
			e.passed++
		}
	}
	e.Memory.Scan(from, to, yield)
}

func TestPushIntoFullHistoryPassesNoDeletedPush(t *testing.T) {
	engine := &tombstoneEngine{Memory: table.NewMemory()}
	m, err := Open(engine)
	if err != nil {
		t.Fatal(err)
	}
	s := &Session{ID: "room"}
	for range wire.PastPushesMax + 100 {
		m.tx.Push(s, nil, "")
	}
	if len(engine.deleted) != 100 || engine.passed != 0 {
		t.Errorf("%d pushes were deleted, and scans passed %d; want 100 and 0", len(engine.deleted), engine.passed)
	}
}
