package store

import (
	"errors"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// Snapshot is an immutable view of the tables at one log index. It may be streamed from
// another goroutine while the store applies further entries.
type Snapshot struct {
	cluster     *wire.ClusterRow
	hash        uint64
	index       uint64
	workers     *btree.BTreeG[*worker]
	sessions    *btree.BTreeG[slot]
	names       []string // the worker ids that packed rows refer to
	migrations  *btree.BTreeG[*migration]
	closed      *btree.BTreeG[*closed]
	jobs        *btree.BTreeG[*job]
	revocations *btree.BTreeG[*revocation]
	messages    *btree.BTreeG[*message]
	records     *btree.Map[uint64, *record]
	pushes      *btree.BTreeG[*pastPush]
	cells       cellSnapshot
	space       *keyspace.Table

	singleUse, written bool
}

// SingleUse makes WriteRecords drop each session and key from p once it is written, and returns p.
// The garbage collector can then free the values that the store has replaced since, instead of
// keeping them until the whole snapshot is written. A second call of WriteRecords fails.
func (p *Snapshot) SingleUse() *Snapshot {
	p.singleUse = true
	return p
}

// Snapshot takes a snapshot in O(1). The trees are copied on write, and incrementing
// the generation makes the next edit of every row clone it (S11).
func (s *Store) Snapshot() *Snapshot {
	s.gen++
	return &Snapshot{
		cluster:     s.Cluster(),
		hash:        s.Hash(),
		index:       s.index,
		workers:     s.workers.Copy(),
		sessions:    s.sessions.Copy(),
		names:       s.names.list,
		migrations:  s.migrations.Copy(),
		closed:      s.closed.Copy(),
		jobs:        s.jobs.Copy(),
		revocations: s.revocations.Copy(),
		messages:    s.messages.table.Copy(),
		records:     s.records.byPosition.Copy(),
		pushes:      s.pushes.byAge.Copy(),
		cells:       s.snapshotCells(),
		space:       s.space.Snapshot(),
	}
}

// Index is the log index of the last entry that the snapshot contains.
func (p *Snapshot) Index() uint64 { return p.index }

// WriteRecords streams the snapshot as encoded wire.SnapshotRecords: the cluster; then
// workers, sessions, migrations, closed records, jobs, revocations and messages, each sorted by
// key; then idempotency records and the push history, oldest first; then the state of cells;
// then the keyspace's writers, history and keys; then SnapshotEnd. It stops at
// write's first error and returns it. A record is valid until write returns.
func (p *Snapshot) WriteRecords(write func(record []byte) error) error {
	scanSessions, scanKeys := p.sessions.Scan, p.space.ForEachRow
	if p.singleUse {
		if p.written {
			return errors.New("the snapshot was written before")
		}
		p.written = true
		scanSessions, scanKeys = p.drainSessions, p.space.DrainRows
	}
	w := recordWriter{write: write}
	w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Cluster{Cluster: p.cluster}})
	p.workers.Scan(func(k *worker) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Worker{Worker: k.proto()}})
	})
	scan := scanner{names: p.names}
	scanSessions(func(e slot) bool {
		return w.writeSession(scan.unpackSlot(e))
	})
	p.migrations.Scan(func(m *migration) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Migration{Migration: m.proto()}})
	})
	p.closed.Scan(func(c *closed) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Closed{Closed: c.proto()}})
	})
	p.jobs.Scan(func(j *job) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Job{Job: j.proto()}})
	})
	p.revocations.Scan(func(v *revocation) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Revocation{Revocation: v.proto()}})
	})
	p.messages.Scan(func(m *message) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Message{Message: m.proto()}})
	})
	w.writeIdempotencyRecords(p.records)
	p.pushes.Scan(func(q *pastPush) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_PastPush{PastPush: q.proto()}})
	})
	w.writeCells(p.cells)
	for k := range p.space.Writers() {
		w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyWriter{KeyWriter: k}})
	}
	if h := p.space.History(); h != nil {
		w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyHistory{KeyHistory: h}})
	}
	key := &wire.SnapshotRecord_Key{}
	record := &wire.SnapshotRecord{Kind: key}
	scanKeys(func(k *wire.KeyRow) bool {
		key.Key = k
		return w.writeRecord(record)
	})
	w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_End{End: &wire.SnapshotEnd{Records: w.records, StateHash: p.hash}}})
	return w.err
}

// drainSessions removes the sessions in order, and passes each to fn, until fn returns false.
func (p *Snapshot) drainSessions(fn func(slot) bool) {
	for {
		if e, ok := p.sessions.PopMin(); !ok || !fn(e) {
			return
		}
	}
}

// recordWriter writes records until the first error.
type recordWriter struct {
	write   func([]byte) error
	buf     []byte
	records uint64
	err     error
}

func (w *recordWriter) writeRecord(rec *wire.SnapshotRecord) bool {
	if w.err != nil {
		return false
	}
	w.buf, w.err = proto.MarshalOptions{}.MarshalAppend(w.buf[:0], rec)
	return w.flush()
}

func (w *recordWriter) writeSession(r *row) bool {
	if w.err != nil {
		return false
	}
	w.buf = r.appendSnapshotRecord(w.buf[:0])
	return w.flush()
}

func (w *recordWriter) flush() bool {
	if w.err == nil {
		w.err = w.write(w.buf)
		w.records++
	}
	return w.err == nil
}
