package database

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-cluster/baton/store/table"
)

// viewPoll is how often an erasure checks whether the older views have been closed.
const viewPoll = 50 * time.Millisecond

// Compaction removes deleted and overwritten values from a database's files. It covers the changes that had been
// written back when it began, so take a checkpoint first. A checkpoint keeps its files until it is released.
//
// Pebble compacts only as a side effect of writes: a database whose rows are all deleted keeps its size (pebble 2.1.7).
// A database runs one Compaction at a time.
type Compaction struct {
	db *DB
	on *instance
	// written is the database's count of compacted bytes at the end of the last step.
	written uint64
}

// Progress is called after each step of a compaction, with the bytes that the step has written and the fraction of the
// work that is done, from 0 to 1. It may wait. An error ends the compaction.
type Progress func(written uint64, done float64) error

// NewCompaction returns a compaction, which the caller closes. NewCompaction counts as a read, but the compaction runs
// beside changes.
func (db *DB) NewCompaction() *Compaction {
	return &Compaction{db: db, on: db.newest.Load().acquire(), written: db.counters.compacted.Load()}
}

// Erased returns the Checkpoint.Erased of the database's files.
func (db *DB) Erased() uint64 { return db.newest.Load().erased }

// Close releases the database.
func (c *Compaction) Close() { c.on.release() }

// Reclaim merges each deletion with the value that it has replaced, one range of keys after the other. Pebble then
// deletes or rewrites the files of separated values that are mostly unused. Reclaim returns ErrNoRoom if a step does
// not fit the disk.
func (c *Compaction) Reclaim(ctx context.Context, progress Progress) error {
	ends, err := c.rangeEnds()
	if err != nil {
		return err
	}
	from := []byte{}
	for i, end := range ends {
		if err := c.compact(ctx, from, end); err != nil {
			return err
		}
		if err := c.endStep(progress, float64(i+1)/float64(len(ends))); err != nil {
			return err
		}
		from = end
	}
	return nil
}

// rangeEnds divides the keys at the ends of the tables in the bottom level. The last end is above all keys.
func (c *Compaction) rangeEnds() (ends [][]byte, err error) {
	levels, err := c.on.SSTables()
	if err != nil {
		return nil, err
	}
	var last []byte
	for _, t := range slices.Concat(levels...) {
		if end := table.Key(t.Largest.UserKey).Next(); bytes.Compare(end, last) > 0 {
			last = end
		}
	}
	for _, t := range levels[len(levels)-1] {
		ends = append(ends, table.Key(t.Largest.UserKey).Next())
	}
	if last != nil {
		ends = append(ends, last)
	}
	return slices.CompactFunc(ends, bytes.Equal), nil
}

// compact moves the keys in [from, to] to the bottom level.
func (c *Compaction) compact(ctx context.Context, from, to []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.db.running, cancel)()
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.on.Compact(ctx, from, to, false)
}

func (c *Compaction) endStep(progress Progress, done float64) error {
	before := c.written
	c.written = c.db.counters.compacted.Load()
	return progress(c.written-before, done)
}

// Erase is Reclaim, but leaves no deleted key or value in any file. It first waits until the views that are open have
// been closed, and calls waiting repeatedly meanwhile; an error of waiting ends the erasure. The next checkpoint completes
// the erasure, and has mark as its Erased.
func (c *Compaction) Erase(ctx context.Context, mark uint64, waiting func() error, progress Progress) error {
	for older := c.on.views.newest(); c.on.views.anyUpTo(older); {
		if err := errors.Join(ctx.Err(), c.db.pause(viewPoll), waiting()); err != nil {
			return err
		}
	}
	// A compaction that copied values could put a deleted value into a file that rewriteTables takes for a new one.
	c.db.copying.Store(copyNoValues)
	defer c.db.copying.Store(copyScatteredValues)
	err := c.Reclaim(ctx, func(written uint64, done float64) error { return progress(written, done/2) })
	if err != nil {
		return err
	}
	err = c.rewriteTables(ctx, func(written uint64, done float64) error { return progress(written, (1+done)/2) })
	if err != nil {
		return err
	}
	c.db.erasing.Store(mark)
	return nil
}

// rewriteTables rewrites each table of the bottom level that may still hold deleted data after Reclaim.
func (c *Compaction) rewriteTables(ctx context.Context, progress Progress) error {
	tables, err := c.bottomTables()
	if err != nil {
		return err
	}
	blobs := c.on.Metrics().BlobFiles
	suspects := newSuspects(tables, blobs.ValueSize != blobs.ReferencedValueSize)
	for total := 0; ; {
		if tables, err = c.bottomTables(); err != nil {
			return err
		}
		tables = slices.DeleteFunc(tables, suspects.isClean)
		if len(tables) == 0 {
			return nil
		}
		total = max(total, len(tables))
		if err := c.rewrite(ctx, tables[0]); err != nil {
			return err
		}
		if err := c.endStep(progress, 1-float64(len(tables)-1)/float64(total)); err != nil {
			return err
		}
	}
}

func (c *Compaction) bottomTables() ([]pebble.SSTableInfo, error) {
	levels, err := c.on.SSTables()
	if err != nil {
		return nil, err
	}
	return levels[len(levels)-1], nil
}

// rewrite writes a table of the bottom level anew, and copies its separated values to new files. Pebble rewrites such
// a table only together with a change, so rewrite repeats the present state of the table's first key.
func (c *Compaction) rewrite(ctx context.Context, t pebble.SSTableInfo) error {
	c.db.copying.Store(copyAllValues)
	defer c.db.copying.Store(copyNoValues)
	key := t.Smallest.UserKey
	if err := c.repeatKey(key); err != nil {
		return err
	}
	return c.compact(ctx, key, table.Key(key).Next())
}

func (c *Compaction) repeatKey(key []byte) error {
	c.db.writing.Lock()
	defer c.db.writing.Unlock()
	value, closer, err := c.on.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return c.on.Delete(key, pebble.NoSync)
	}
	if err != nil {
		return err
	}
	value = bytes.Clone(value)
	if err := closer.Close(); err != nil { // see DB.read
		return err
	}
	return c.on.Set(key, value, pebble.NoSync)
}

// suspects holds the numbers of the files that may have deleted data.
type suspects struct{ tables, values map[uint64]bool }

// newSuspects examines the tables of the bottom level. unusedValues is set if any file of separated values has a value
// that no table refers to. Pebble does not tell which file that is.
func newSuspects(tables []pebble.SSTableInfo, unusedValues bool) suspects {
	s := suspects{tables: map[uint64]bool{}, values: map[uint64]bool{}}
	// A virtual table is a part of a file whose other keys were deleted. Pebble only estimates which values it uses.
	unusedValues = unusedValues || slices.ContainsFunc(tables, func(t pebble.SSTableInfo) bool { return t.Virtual })
	for _, t := range tables {
		// Pebble resets a key's sequence number when no deletion and no older value of the key is left.
		s.tables[uint64(t.FileNum)] = t.LargestSeqNum != 0 || t.Virtual
		for _, id := range t.GetBlobReferenceFiles() {
			s.values[uint64(id)] = unusedValues
		}
	}
	return s
}

func (s suspects) isClean(t pebble.SSTableInfo) bool {
	for _, id := range t.GetBlobReferenceFiles() {
		if s.values[uint64(id)] {
			return false
		}
	}
	return !s.tables[uint64(t.FileNum)] && !t.Virtual
}

// renew completes an erasure, on the goroutine that writes back. Pebble's manifest names the first and the last key of
// each table that it has ever had, and only Open is certain to begin a new manifest. So the database goes on in a new
// instance.
func (db *DB) renew(mark uint64) (*instance, error) {
	c, err := db.writeCheckpoint()
	if err != nil {
		return nil, err
	}
	defer db.dir.Release(c)
	next, err := db.openInstance(c)
	if err != nil {
		return nil, err
	}
	if err := next.removeManifestsOf(c); err != nil {
		next.release()
		return nil, err
	}
	next.setErased(mark)
	db.newest.Store(next)
	return next, nil
}
