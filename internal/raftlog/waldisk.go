package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// WALDisk stores raft's log in segment files (raft-wal), with one sync per
// append, and its vote in a small bbolt file (raft-boltdb) beside them. Every
// write is synced before it is acknowledged.
//
// raft-wal does not verify records when it reads them, and treats the first
// invalid byte of a segment as the end of the log. So this wrapper adds a
// checksum to each record, and checks the segments before the library opens
// them (checkAndRepairWAL).
type WALDisk struct {
	// Files holds the segments; tests replace it to inject faults into single
	// writes and syncs. The first Sync of a file also makes its directory entry
	// durable. nil means the operating system's files.
	Files types.VFS
	// Beside holds the other stores. nil means the operating system's files.
	Beside       Beside
	SegmentBytes int // size of a segment file; 0 means walSegmentBytes
}

const (
	walDir = "wal"
	// walSegmentBytes is a segment's size. Disk space is freed a segment at a
	// time, and the last segment is read whole at startup.
	walSegmentBytes = 32 << 20
	// walCodecID identifies our record format in the segments. Never reuse it for
	// another format.
	walCodecID = 0x6261_746f_6e01
	walSumSize = 8
)

// walMarkKey is the metadata key of the mark: an index that the log is known to
// have reached.
var walMarkKey = []byte("baton-log-reached")

// Open implements Disk. Damage results in an error that names the directory,
// never in a panic or a shorter log. Only a last append that a crash has torn,
// and that was therefore never acknowledged, is discarded.
func (d WALDisk) Open(dir string) (logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, closer io.Closer, err error) {
	path := filepath.Join(dir, walDir)
	// Close everything on every error: a later Open would wait forever for a lock
	// that this process holds.
	files, beside := d.Files, d.Beside
	if files == nil {
		files = zeroingFiles{fs.New()}
	}
	if beside == nil {
		beside = osBeside{}
	}
	deferred := &deferredFiles{VFS: files}
	meta := &walMeta{beside.NewMetaStore(), deferred}
	var w *wal.WAL
	var vote VoteStore
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = DamagedLogError(path, p)
		}
		if err != nil {
			logs, stable, snaps, closer = nil, nil, nil, nil
			if w != nil {
				_ = w.Close()
			}
			_ = meta.Close()
			if vote != nil {
				_ = vote.Close()
			}
		}
	}()
	if err := beside.PrepareDir(path); err != nil {
		return nil, nil, nil, nil, err
	}
	if vote, err = beside.OpenVoteStore(path); err != nil {
		return nil, nil, nil, nil, err
	}
	end, err := checkAndRepairWAL(path, files, meta)
	if err != nil {
		return nil, nil, nil, nil, DamagedLogError(path, err)
	}
	w, err = wal.Open(path, wal.WithLogger(hclog.NewNullLogger()), wal.WithMetaStore(meta),
		wal.WithSegmentFiler(walFiler{segment.NewFiler(path, deferred)}), wal.WithCodec(walCodec{}), wal.WithSegmentSize(cmp.Or(d.SegmentBytes, walSegmentBytes)))
	if err != nil {
		return nil, nil, nil, nil, DamagedLogError(path, err)
	}
	l := &walLog{WAL: w, files: deferred, vote: vote}
	if err := l.checkLogEnds(end); err != nil {
		return nil, nil, nil, nil, DamagedLogError(path, err)
	}
	if snaps, err = beside.OpenSnapshots(dir); err != nil {
		return nil, nil, nil, nil, err
	}
	return l, vote, snaps, l, nil
}

// walLog adds integrity checks and deferred syncs to the library's log.
type walLog struct {
	*wal.WAL
	files *deferredFiles
	vote  io.Closer
	mu    sync.Mutex
	mark  uint64 // the log is known to reach this index; a copy of the value under walMarkKey
	once  sync.Once
	err   error // result of Close
}

var _ raft.MonotonicLogStore = (*walLog)(nil)

// checkLogEnds detects a log that has lost its end. It compares the last index with l.mark,
// which the log is known to have reached, and with end, the last index that checkAndRepairWAL
// found (0 for none). It also reads the first and last entries.
func (l *walLog) checkLogEnds(end uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	raw, err := l.Get(walMarkKey)
	if err != nil {
		return err
	}
	if len(raw) != 0 && len(raw) != 8 {
		return errors.New("its metadata are damaged")
	}
	if len(raw) == 8 {
		l.mark = binary.BigEndian.Uint64(raw)
	}
	switch {
	case last < l.mark:
		return fmt.Errorf("it ends at entry %d, but had reached %d", last, l.mark)
	case end != 0 && end != last:
		return fmt.Errorf("it ends at entry %d, but its last segment at %d", last, end)
	}
	for _, index := range []uint64{first, last} {
		if index == 0 {
			continue
		}
		if err := l.GetLog(index, new(raft.Log)); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return nil
}

// GetLog also checks the entry's index: the checksum proves only that the
// record is intact.
func (l *walLog) GetLog(index uint64, out *raft.Log) error {
	err := l.WAL.GetLog(index, out)
	if errors.Is(err, os.ErrClosed) {
		// A truncation has removed the segment between the library's lookup and its
		// read. Retry: the entry is now elsewhere, or gone.
		err = l.WAL.GetLog(index, out)
	}
	if err != nil {
		return err
	}
	if out.Index != index {
		return fmt.Errorf("expected entry %d, found entry %d", index, out.Index)
	}
	return nil
}

// DeleteRange removes entries. Before it removes the newest entries it clears l.mark, so that
// the next start does not mistake the shorter log for damage.
func (l *walLog) DeleteRange(lo, hi uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if hi >= l.mark && l.mark > 0 {
		if err := l.setMark(0); err != nil {
			return err
		}
	}
	return l.WAL.DeleteRange(lo, hi)
}

func (l *walLog) setMark(index uint64) error {
	if err := l.Set(walMarkKey, binary.BigEndian.AppendUint64(nil, index)); err != nil {
		return err
	}
	l.mark = index
	return nil
}

// Close records the last index on disk, so that after a clean stop even the last append cannot
// vanish undetected.
func (l *walLog) Close() error {
	l.once.Do(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		last, err := l.LastIndex()
		if serr := l.files.runDeferredSync(); err == nil {
			err = serr
		}
		if err == nil && last != l.mark {
			err = l.setMark(last)
		}
		l.err = errors.Join(err, l.WAL.Close(), l.vote.Close())
		l.files.removals.Wait()
	})
	return l.err
}

// walCodec appends an xxHash64 checksum to the library's record.
type walCodec struct{ wal.BinaryCodec }

func (walCodec) ID() uint64 { return walCodecID }

func (c walCodec) Encode(l *raft.Log, w io.Writer) error {
	if b, ok := w.(*bytes.Buffer); ok {
		b.Grow(len(l.Data) + len(l.Extensions) + 64) // room for the record's other fields
	}
	sum := xxhash.New()
	if err := c.BinaryCodec.Encode(l, io.MultiWriter(w, sum)); err != nil {
		return err
	}
	_, err := w.Write(binary.BigEndian.AppendUint64(nil, sum.Sum64()))
	return err
}

func (c walCodec) Decode(raw []byte, l *raft.Log) error {
	if len(raw) < walSumSize {
		return wal.ErrCorrupt
	}
	body, sum := raw[:len(raw)-walSumSize], raw[len(raw)-walSumSize:]
	if xxhash.Sum64(body) != binary.BigEndian.Uint64(sum) {
		return fmt.Errorf("%w: the checksum of a record is wrong", wal.ErrCorrupt)
	}
	return c.BinaryCodec.Decode(body, l)
}

// walMeta and walFiler give new segments our codec's id. The library records
// its own id for any codec, and then cannot reopen the segments.
type walMeta struct {
	types.MetaStore
	files *deferredFiles
}

// CommitState first runs a deferred sync, because it may seal the segment of
// that append.
func (m *walMeta) CommitState(s types.PersistentState) error {
	if err := m.files.runDeferredSync(); err != nil {
		return err
	}
	for i := range s.Segments {
		s.Segments[i].Codec = walCodecID
	}
	return m.MetaStore.CommitState(s)
}

type walFiler struct{ *segment.Filer }

func (f walFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	info.Codec = walCodecID
	return f.Filer.Create(info)
}
