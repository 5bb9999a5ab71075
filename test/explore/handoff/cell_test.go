package handoff

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	tables "github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// cell is one state of a cell's store. Stores that differ only in log positions share one cell, because no rule
// depends on a position's value.
type cell struct {
	facts
	records [][]byte // of a snapshot
	loaded  *store.Store
	results map[*command]outcome
}

// outcome is the effect of a command on a cell.
type outcome struct {
	next               *cell
	accepted, repeated bool
}

// loadedMax bounds the stores that are kept in memory. The others are loaded from their snapshots again.
const loadedMax = 2048

// catalog holds all cells and delayable commands that a search has met. Each command runs once on each cell.
type catalog struct {
	scope *scope

	mu       sync.Mutex
	cells    map[string]*cell
	commands map[string]*command
	loaded   [loadedMax]*cell
	loads    int
}

// apply returns the outcome of a command.
func (k *catalog) apply(c *cell, cmd *command) outcome {
	k.mu.Lock()
	defer k.mu.Unlock()
	if known, ok := c.results[cmd]; ok {
		return known
	}
	if c.loaded == nil {
		k.keepLoaded(c, load(c.records))
	}
	s := c.loaded
	res := applyEntry(s, cmd.elapsedUS, cmd.proto)
	out := outcome{next: c, accepted: res.GetCode() == wire.Code_OK, repeated: res.GetDuplicate()}
	if out.accepted && !out.repeated { // other commands change nothing, as the tests of package store check
		if out.next = k.cellOf(s); out.next != c {
			c.loaded = nil
		}
	}
	c.results[cmd] = out
	return out
}

func (k *catalog) keepLoaded(c *cell, s *store.Store) {
	oldest := &k.loaded[k.loads%loadedMax]
	if *oldest != nil {
		(*oldest).loaded = nil
	}
	*oldest, c.loaded, k.loads = c, s, k.loads+1
}

// cellOf returns the cell with the state of s. A new cell takes s over.
func (k *catalog) cellOf(s *store.Store) *cell {
	key := string(keyOf(s.Reader))
	c := k.cells[key]
	if c == nil {
		c = &cell{facts: k.factsOf(s), results: map[*command]outcome{}}
		must(s.Snapshot().WriteRecords(func(b []byte) error {
			c.records = append(c.records, bytes.Clone(b))
			return nil
		}))
		k.cells[key] = c
		k.keepLoaded(c, s)
	}
	return c
}

// keyOf encodes the tables that the scopes use, without log positions.
func keyOf(r *tables.Reader) []byte {
	t, cells := storetest.Dump(r), r.Cells()
	key := fmt.Append(nil, t.TimeUS, t.Epochs, cells.HasImported(moving))
	key = appendKey(key, t.Cluster)
	key = appendKey(key, t.Workers...)
	key = appendKey(key, t.Sessions...)
	key = appendKey(key, t.Closed...)
	key = appendKey(key, t.Messages...)
	key = appendKey(key, t.Outgoing...)
	key = appendKey(key, cells.Row())
	key = appendKey(key, cells.Others()...)
	key = appendKey(key, slices.Collect(tables.Links.All(r))...)
	if p := cells.Parcel(moving); p != nil {
		key = appendKey(key, p)
	}
	for _, m := range t.Migrations {
		if m.GetPhase() == wire.Phase_PHASE_BEGUN {
			key = appendKey(key, m.GetTarget())
		}
	}
	return key
}

// delayable returns the command that equals cmd, apart from log positions.
func (k *catalog) delayable(cmd *command) *command {
	key := string(appendKey([]byte{byte(cmd.kind), cmd.cell}, cmd.proto))
	if k.commands[key] == nil {
		cmd.delayable, k.commands[key] = true, cmd
	}
	return k.commands[key]
}

// positionFields names the fields that hold log positions, or values that derive from them. The pages of a parcel are
// among them: in these scopes they follow from its header.
var positionFields = map[protoreflect.Name]bool{
	"position":       true,
	"change":         true,
	"migration":      true,
	"index":          true,
	"attached":       true,
	"set":            true,
	"idle_batch":     true,
	"unix_offset_us": true,
	"pages":          true,
}

// appendKey appends the encoding of a list of messages, without their positions.
func appendKey[M proto.Message](key []byte, list ...M) []byte {
	key = append(key, byte(len(list)))
	for _, m := range list {
		m := proto.Clone(m)
		clearPositions(m.ProtoReflect())
		b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		must(err)
		key = protowire.AppendBytes(key, b)
	}
	return key
}

// headerWithoutPositions describes the session in a parcel.
func headerWithoutPositions(p *wire.Parcel) []byte {
	s, err := tables.HeaderOf(p)
	must(err)
	s.Change, s.Migration, s.Rows = 0, 0, table.Space{}
	for i := range s.Windows {
		s.Windows[i].Attached = 0
	}
	return tables.Sessions.Encode(s)
}

func clearPositions(m protoreflect.Message) {
	if p, ok := m.Interface().(*wire.Parcel); ok {
		p.Header = headerWithoutPositions(p)
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case positionFields[f.Name()]:
			m.Clear(f)
		case f.Message() == nil:
		case f.IsList():
			for i := range v.List().Len() {
				clearPositions(v.List().Get(i).Message())
			}
		default:
			clearPositions(v.Message())
		}
		return true
	})
}

func load(records [][]byte) *store.Store {
	s, err := store.Load(func() (*wire.SnapshotRecord, error) {
		if len(records) == 0 {
			return nil, io.EOF
		}
		rec, b := &wire.SnapshotRecord{}, records[0]
		records = records[1:]
		return rec, proto.Unmarshal(b, rec)
	})
	must(err)
	return s
}

func applyEntry(s *store.Store, elapsedUS uint64, cmd *wire.Command) *wire.Result {
	if w := cmd.GetWrite(); w != nil && w.Seen == 0 { // so the search shows that the rules of its origin suffice
		cmd = proto.CloneOf(cmd)
		cmd.GetWrite().Seen = s.Row(w.Session).GetChange()
	}
	results, _ := s.Apply(s.Index()+1, &wire.Entry{TimeUs: s.TimeUS() + elapsedUS, Commands: []*wire.Command{cmd}})
	return results[0]
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
