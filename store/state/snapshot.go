package state

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// Snapshot is the whole state at one log index. It may be written from another goroutine while further entries are applied.
type Snapshot struct {
	View
	hash      uint64
	level     uint32
	part      BackupPart
	keyspace  *keyspace.Table
	keyQuotas []*wire.KeyQuota

	singleUse, written bool
}

// Snapshot takes a snapshot in constant time (S11). It must not run concurrently with a reader. The caller closes it.
func (m *Machine) Snapshot() *Snapshot {
	r := &m.reader
	quotas, _ := r.KeyQuotas()
	return &Snapshot{
		View:      r.View(),
		hash:      r.Hash(),
		level:     r.FeatureLevel(),
		part:      r.Cells().BackupPart(),
		keyspace:  r.keyspace.Snapshot(),
		keyQuotas: quotas,
	}
}

// SingleUse declares that the snapshot will be written only once, and returns p. WriteRecords then drops each Redis key
// from the snapshot as it writes it, so that the garbage collector can free replaced values before the whole snapshot
// is written. A second call of WriteRecords fails.
func (p *Snapshot) SingleUse() *Snapshot {
	p.singleUse = true
	return p
}

// WriteRecords streams the snapshot as encoded wire.SnapshotRecords. It stops at write's first error and returns it. A
// record is valid until write returns.
func (p *Snapshot) WriteRecords(write func(record []byte) error) (err error) {
	scanKeys := p.keyspace.ForEachRow
	if p.singleUse {
		if p.written {
			return errors.New("the snapshot was written before")
		}
		p.written, scanKeys = true, p.keyspace.DrainRows
	}
	var buf []byte
	var records uint64
	emit := func(rec *wire.SnapshotRecord) bool {
		if err == nil {
			buf, err = proto.MarshalOptions{}.MarshalAppend(buf[:0], rec)
		}
		if err == nil {
			records, err = records+1, write(buf)
		}
		return err == nil
	}
	emit(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Begin{Begin: &wire.SnapshotBegin{FeatureLevel: p.level}}})
	row := &wire.Row{} // there may be millions, so their messages are reused
	record := &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Row{Row: row}}
	_ = p.tables.Export(func(r table.Row) error {
		row.Key, row.Value = r.Key, r.Value
		emit(record)
		return err
	})
	for _, q := range p.keyQuotas {
		emit(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyQuota{KeyQuota: q}})
	}
	for w := range p.keyspace.Writers() {
		emit(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyWriter{KeyWriter: w}})
	}
	if h := p.keyspace.History(); h != nil {
		emit(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyHistory{KeyHistory: h}})
	}
	key := &wire.SnapshotRecord_Key{}
	record.Kind = key
	scanKeys(func(k *wire.KeyRow) bool {
		key.Key = k
		return emit(record)
	})
	end := &wire.SnapshotEnd{Records: records, StateHash: p.hash, LastSpace: p.tables.LastSpace()}
	emit(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_End{End: end}})
	return err
}

// NewOutline returns an empty state in which Load can verify a snapshot without holding its sessions in memory: it
// discards the rows of sessions as they are loaded. After Load the state has the snapshot's hash, its counts, its small
// tables and its Redis keys. It must not be changed.
func NewOutline() *Machine {
	ids := slices.Concat(Sessions.IDs(), Closed.IDs(), Records.IDs(), payments.IDs(), []byte{usageID})
	return open(table.Open(table.NewSieve(ids...)), keyspace.New())
}

// Load fills an empty state with the records of a Snapshot. next returns io.EOF after the last record. Load verifies each
// row, the number of records and the state hash. After an error the state must not be used. WRONG_VERSION means that a
// newer build wrote the records.
func (m *Machine) Load(next func() (*wire.SnapshotRecord, error)) error {
	rows := table.NewLoader(m.tx.tables)
	begin, end, err := visitRecords(next, func(rec *wire.SnapshotRecord) error { return m.loadRecord(rows, rec) })
	if err != nil {
		return err
	}
	return m.finishLoad(rows, begin, end)
}

// visitRecords calls visit for each record of a Snapshot. It verifies the feature level and the number of records.
func visitRecords(
	next func() (*wire.SnapshotRecord, error),
	visit func(*wire.SnapshotRecord) error,
) (begin *wire.SnapshotBegin, end *wire.SnapshotEnd, _ error) {
	for n := uint64(0); ; n++ {
		rec, err := next()
		switch level := rec.GetBegin().GetFeatureLevel(); {
		case errors.Is(err, io.EOF) && end == nil:
			return nil, nil, fmt.Errorf("truncated: no end record after %d records", n)
		case errors.Is(err, io.EOF) && end.GetRecords() != n-1:
			return nil, nil, fmt.Errorf("%d records, but the end record has %d", n-1, end.GetRecords())
		case errors.Is(err, io.EOF):
			return begin, end, nil
		case err != nil:
			return nil, nil, err
		case end != nil || (n == 0) != (rec.GetBegin() != nil):
			return nil, nil, fmt.Errorf("record %d is out of place", n)
		case level > wire.FeatureLevel:
			return nil, nil, wire.Errorf(
				wire.Code_WRONG_VERSION,
				"the cluster has feature level %d, this build knows %d",
				level,
				wire.FeatureLevel,
			)
		case n == 0:
			if err := wire.CheckOldestLevel("the backup", level); err != nil {
				return nil, nil, err
			}
			begin = rec.GetBegin()
		}
		if err := visit(rec); err != nil {
			return nil, nil, fmt.Errorf("record %d: %w", n, err)
		}
		end = rec.GetEnd()
	}
}

func (m *Machine) loadRecord(rows *table.Loader, rec *wire.SnapshotRecord) error {
	switch k := rec.GetKind().(type) {
	case *wire.SnapshotRecord_Row:
		err := rows.Add(table.Row{Key: k.Row.GetKey(), Value: k.Row.GetValue()})
		if errors.Is(err, table.ErrUnknownTable) {
			return wire.Errorf(wire.Code_WRONG_VERSION, "%v", err)
		}
		return err
	case *wire.SnapshotRecord_Begin:
		m.tx.tables.SetLevel(k.Begin.GetFeatureLevel())
	case *wire.SnapshotRecord_End:
	case nil:
		return wire.Errorf(wire.Code_WRONG_VERSION, "unknown kind of record")
	default:
		if !m.tx.keyspace.LoadRecord(rec) {
			return errors.New("a record of the keyspace is repeated, too large or unreadable")
		}
	}
	return nil
}

func (m *Machine) finishLoad(rows *table.Loader, begin *wire.SnapshotBegin, end *wire.SnapshotEnd) error {
	if err := rows.Finish(end.GetLastSpace()); err != nil {
		return err
	}
	m.readResident()
	if r := &m.reader; r.Hash() != end.GetStateHash() || r.FeatureLevel() != begin.GetFeatureLevel() {
		return fmt.Errorf(
			"state hash %016x and feature level %d, but the snapshot claims %016x and %d",
			r.Hash(),
			r.FeatureLevel(),
			end.GetStateHash(),
			begin.GetFeatureLevel(),
		)
	}
	m.commitEngine()
	return nil
}

// BackupPart describes a snapshot as a part of a backup of all cells.
type BackupPart struct {
	Cell string // the cell's name; empty if the cluster has never had a second cell
	// Sum is a checksum. The sums of several snapshots add up to 0, modulo 2^64, if there is one snapshot of each
	// listed cell, each slot is in exactly one of them, and they agree on the handoffs that have moved sessions.
	Sum uint64
}

// Part returns the name of the snapshot's cell, and the checksum that shows whether the snapshots of all cells fit
// together as one backup.
func (p *Snapshot) Part() BackupPart { return p.part }

// BackupPart returns the name of this cell, and the checksum that shows whether a snapshot of the present state fits
// the snapshots of the other cells. It returns the zero value if the cluster has never had a second cell.
func (c Cells) BackupPart() (part BackupPart) {
	own := c.Own()
	if own == nil {
		return part
	}
	// Each term that this cell adds is subtracted by another cell. The first cell subtracts all listed cells and the
	// whole range of slots, and the target of a handoff subtracts what its source adds.
	term := func(kind string, a, b uint64) uint64 { return xxhash.Sum64(table.NewKey().Text(kind).Uint(a).Uint(b)) }
	slots := func(first, count uint32) uint64 {
		return term("slot", uint64(first+count), 0) - term("slot", uint64(first), 0)
	}
	handoff := func(o *wire.Handoff) uint64 { return term("handoff", uint64(o.GetSource()), o.GetGeneration()) }
	part = BackupPart{Cell: own.GetName(), Sum: term("cell", uint64(own.GetId()), 0)}
	for _, run := range own.GetSlots() {
		part.Sum += slots(run.GetFirst(), run.GetCount())
	}
	if c.Exported() > 0 {
		part.Sum += handoff(own.GetOutgoing())
	}
	if c.Imported() > 0 {
		part.Sum -= handoff(own.GetIncoming())
	}
	if own.GetId() == wire.FirstCell {
		part.Sum -= slots(0, wire.Slots)
		for _, m := range own.GetCells().GetMembers() {
			part.Sum -= term("cell", uint64(m.GetId()), 0)
		}
	}
	return part
}
