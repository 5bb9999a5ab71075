package state

import (
	"io"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// releasedDerived holds, by the id of each table of feature level 6, the ids of its indexes and sums. 2 is the expiry index.
var releasedDerived = map[byte][]byte{
	4: {}, 5: {}, 6: {}, 10: {11, 12, 13, 14, 15, 28, 111, 113, 115, 202, 16, 17, 33, 33, 29, 200, 201}, 20: {}, 21: {},
	22: {23, 24}, 25: {}, 26: {}, 27: {}, 30: {31, 32}, 40: {41, 2}, 42: {43, 44, 45, 46, 151, 2},
	50: {51, 52, 53, 190, 33}, 54: {58, 55, 56, 57, 59, 60, 33}, 61: {}, 62: {63, 64, 65, 66, 67}, 68: {70, 71, 72, 73},
	69: {}, 74: {2}, 75: {2}, 76: {77, 78, 79, 2}, 81: {}, 82: {}, 83: {112, 114, 84}, 85: {86}, 87: {}, 103: {}, 104: {},
	105: {}, 120: {}, 130: {132, 2}, 140: {}, 150: {}, 157: {}, 158: {}, 170: {}, 171: {172}, 173: {},
	180: {181, 183, 182, 33}, 191: {192, 193}, 203: {}, 204: {},
}

func TestNewIndexOfReleasedTableHasLevel(t *testing.T) {
	for id, unleveled := range table.Unleveled() {
		if want, isReleased := releasedDerived[id]; isReleased && !slices.Equal(unleveled, want) {
			t.Errorf("table %d has the indexes and sums %v without a Level, and was released with %v", id, unleveled, want)
		}
	}
}

type memo struct{ text string }

var (
	memosByText = &table.Index[memo]{ID: 251, Level: wire.FeatureLevel, Key: memoKey}
	memos       = table.Declare(&table.Table[memo]{
		ID: 250, Name: "memos", Key: memoKey, Code: func(m *memo, c *table.Coder) { c.String(&m.text) },
		Indexes: []*table.Index[memo]{memosByText},
	})
)

func memoKey(k table.Key, m *memo) table.Key { return k.Tail(m.text) }

func TestIndexFollowsTheLevelOfTheCluster(t *testing.T) {
	engine := table.NewMemory()
	for i, step := range []struct {
		raiseTo     uint32
		wantEntries int
	}{{wire.FeatureLevel - 1, 0}, {0, 0}, {wire.FeatureLevel, 3}, {0, 4}} {
		m, err := Open(engine) // each step follows a restart
		if err != nil {
			t.Fatal(err)
		}
		tx := m.Begin(uint64(i+1), 0)
		memos.Put(tx, &memo{string(rune('a' + i))})
		if step.raiseTo != 0 {
			tx.UpdateCluster(func(row *wire.ClusterRow) { row.FeatureLevel = step.raiseTo })
		}
		m.Commit()
		for name, m := range map[string]*Machine{"the state": m, "its backup": loadCopy(t, m)} {
			entries := 0
			for range memosByText.Scan(m.Reader(), table.Range{}) {
				entries++
			}
			if entries != step.wantEntries {
				t.Errorf("after step %d, %s has %d entries, want %d", i, name, entries, step.wantEntries)
			}
		}
	}
}

// loadCopy returns the state that a snapshot of m restores.
func loadCopy(t *testing.T, m *Machine) *Machine {
	snapshot := m.Snapshot()
	defer snapshot.Close()
	var records []*wire.SnapshotRecord
	err := snapshot.WriteRecords(func(data []byte) error {
		records = append(records, &wire.SnapshotRecord{})
		return proto.Unmarshal(data, records[len(records)-1])
	})
	if err != nil {
		t.Fatal(err)
	}
	loaded := New()
	err = loaded.Load(func() (next *wire.SnapshotRecord, _ error) {
		if len(records) == 0 {
			return nil, io.EOF
		}
		next, records = records[0], records[1:]
		return next, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return loaded
}
