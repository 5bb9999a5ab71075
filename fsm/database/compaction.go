package database

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-cluster/baton/store/table"
)

const (
	// pollEvery is how often an erasure checks whether what it waits for has happened.
	pollEvery = 50 * time.Millisecond
	// rewritePatience is how long an erasure waits until pebble has rewritten one file of values.
	rewritePatience = 30 * time.Second
	// setbacksBeforeCopy is how often new garbage may outweigh a rewritten file before an erasure copies all values.
	setbacksBeforeCopy = 8
)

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

// part returns the Progress of the part of the work between two fractions.
func (p Progress) part(from, to float64) Progress {
	return func(written uint64, done float64) error { return p(written, from+done*(to-from)) }
}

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
// deletes or rewrites the files of separated values that are mostly unused. Reclaim returns ErrNoSpace if a step does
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
		if err := errors.Join(ctx.Err(), c.db.pause(pollEvery), waiting()); err != nil {
			return err
		}
	}
	// A compaction that copied values could put a deleted value into a file that rewriteTables takes for a new one.
	c.db.copying.Store(copyNoValues)
	defer c.db.copying.Store(copyScatteredValues)
	if err := c.Reclaim(ctx, progress.part(0, 0.4)); err != nil {
		return err
	}
	if err := c.rewriteTables(ctx, newKeySuspects, copyNoValues, progress.part(0.4, 0.5)); err != nil {
		return err
	}
	if err := c.removeUnusedValues(ctx, progress.part(0.5, 1)); err != nil {
		return err
	}
	c.db.erasing.Store(mark)
	return nil
}

// removeUnusedValues removes the separated values that no table refers to.
//
// Pebble can rewrite one file of values at a time, which needs little space. But it chooses the file, so new garbage may
// keep it from the old. Copying the values of all tables always ends, but may need space for a second database.
func (c *Compaction) removeUnusedValues(ctx context.Context, progress Progress) error {
	first := c.unusedValueBytes()
	setbacksMax := setbacksBeforeCopy + int(c.on.Metrics().BlobFiles.LiveCount)
	setbacks := 0
	for unused := first; unused > 0; {
		if setbacks >= setbacksBeforeCopy && c.db.hasSpaceForAllValues(c.on) {
			return c.rewriteTables(ctx, newValueSuspects, copyAllValues, progress)
		}
		if setbacks >= setbacksMax {
			return fmt.Errorf(
				"values are overwritten faster than their files are rewritten, and a copy of all values does not fit: %w",
				ErrNoSpace,
			)
		}
		if err := c.rewriteValueFile(ctx); err != nil {
			return err
		}
		before := unused
		unused = c.unusedValueBytes()
		if unused >= before {
			setbacks++
		}
		if err := c.endStep(progress, 1-float64(min(unused, first))/float64(first)); err != nil {
			return err
		}
	}
	return nil
}

// hasSpaceForAllValues reports whether a copy of all separated values leaves the disk's reserve. One table may refer to them all.
func (db *DB) hasSpaceForAllValues(in *instance) bool {
	return db.dir.cfg.DiskSpace.SpareBytes() >= in.Metrics().BlobFiles.ReferencedValueSize
}

// unusedValueBytes is exact unless a table is virtual, for which pebble estimates the values that it uses.
func (c *Compaction) unusedValueBytes() uint64 {
	blobs := c.on.Metrics().BlobFiles
	return blobs.ValueSize - min(blobs.ReferencedValueSize, blobs.ValueSize)
}

// rewriteValueFile lets pebble rewrite the file with the largest part of unused values. It returns when pebble has tried
// that, or has not got to it within rewritePatience.
func (c *Compaction) rewriteValueFile(ctx context.Context) error {
	ended := c.db.counters.valueRewrites.Load()
	c.db.wantsRewrite.Store(true)
	defer c.db.wantsRewrite.Store(false)
	if err := c.flush(); err != nil { // pebble looks for work after each flush
		return err
	}
	for range rewritePatience / pollEvery {
		if c.db.counters.valueRewrites.Load() != ended || c.unusedValueBytes() == 0 {
			break
		}
		if err := errors.Join(ctx.Err(), c.db.pause(pollEvery)); err != nil {
			return err
		}
	}
	return nil
}

func (c *Compaction) flush() error {
	c.db.writing.Lock()
	defer c.db.writing.Unlock()
	return c.on.Flush()
}

// rewriteTables rewrites each table of the bottom level that find suspects. copying says what becomes of its separated values.
func (c *Compaction) rewriteTables(ctx context.Context, find func([]pebble.SSTableInfo) suspects, copying int32, progress Progress) error {
	tables, err := c.bottomTables()
	if err != nil {
		return err
	}
	suspects := find(tables)
	for total := 0; ; {
		if tables, err = c.bottomTables(); err != nil {
			return err
		}
		tables = slices.DeleteFunc(tables, suspects.isClean)
		if len(tables) == 0 {
			return nil
		}
		if copying == copyAllValues && c.db.dir.cfg.DiskSpace.IsLow() {
			return ErrNoSpace
		}
		total = max(total, len(tables))
		if err := c.rewrite(ctx, tables[0], copying); err != nil {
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

// rewrite writes a table of the bottom level anew. Pebble rewrites such a table only together with a change, so rewrite
// repeats the present state of the table's first key.
func (c *Compaction) rewrite(ctx context.Context, t pebble.SSTableInfo, copying int32) error {
	c.db.copying.Store(copying)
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

// newKeySuspects finds the tables of the bottom level that may have deleted keys, or deleted values that are not separated.
func newKeySuspects(tables []pebble.SSTableInfo) suspects {
	s := suspects{tables: map[uint64]bool{}}
	for _, t := range tables {
		// Pebble resets a key's sequence number when no deletion and no older value of the key is left.
		s.tables[uint64(t.FileNum)] = t.LargestSeqNum != 0
	}
	return s
}

// newValueSuspects suspects all files of separated values, because pebble does not tell which have unused ones.
func newValueSuspects(tables []pebble.SSTableInfo) suspects {
	s := suspects{values: map[uint64]bool{}}
	for _, t := range tables {
		for _, id := range t.GetBlobReferenceFiles() {
			s.values[uint64(id)] = true
		}
	}
	return s
}

// isClean reports false also for a virtual table, which is a part of a file whose other keys were deleted.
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
