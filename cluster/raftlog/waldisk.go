package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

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
// them (checkWAL).
type WALDisk struct {
	// Files holds the segments; tests replace it to inject faults into single
	// writes and syncs. The first Sync of a file also makes its directory entry
	// durable. nil means the operating system's files.
	Files types.VFS
	// Beside holds the other stores. nil means the operating system's files.
	Beside       Beside
	SegmentBytes int // size of a segment file; 0 means walSegmentBytes, or less on a small disk
}

const (
	segmentPattern = "*.wal"
	// walSegmentBytes is a segment's size. Disk space is freed a segment at a
	// time, and the last segment is read whole at startup.
	walSegmentBytes = 32 << 20
	// walCodecID identifies our record format in the segments. Never reuse it for
	// another format.
	walCodecID = 0x6261_746f_6e01
	walSumSize = 8
)

// Open implements Disk. Damage results in an error that names the directory, never in a panic or a shorter log, and
// leaves the log and the vote as they are. Only a last append that a crash has torn, and that was therefore never
// acknowledged, is discarded.
func (d WALDisk) Open(dir string) (logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, closer io.Closer, err error) {
	path := filepath.Join(dir, LogDir)
	files, forAppends, beside := d.Files, d.Files, d.Beside
	if files == nil {
		files = fs.New()
		forAppends = zeroingFiles{files}
	}
	if beside == nil {
		beside = osBeside{}
	}
	l := &walLog{
		path:  path,
		files: &deferredFiles{VFS: forAppends, segmentBytes: int64(cmp.Or(d.SegmentBytes, segmentBytesFor(DiskBytes(dir))))},
	}
	meta := &walMeta{beside.NewMetaStore(), l.files}
	var store VoteStore
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = DamagedFileError(path, p)
		}
		if err != nil { // close everything: a later Open would wait forever for a lock that this process holds
			logs, stable, snaps, closer = nil, nil, nil, nil
			if l.WAL != nil {
				_ = l.WAL.Close()
			}
			_ = meta.Close()
			if store != nil {
				_ = store.Close()
			}
		}
	}()
	if err := beside.PrepareDir(path); err != nil {
		return nil, nil, nil, nil, err
	}
	if store, err = beside.OpenVoteStore(path); err != nil {
		return nil, nil, nil, nil, err
	}
	if snaps, err = beside.OpenSnapshots(dir); err != nil {
		return nil, nil, nil, nil, err
	}
	if err := l.open(path, files, store, meta, snaps); err != nil {
		return nil, nil, nil, nil, DamagedFileError(path, err)
	}
	return l, l.vote, markedSnapshots{snaps, l.vote}, l, nil
}

// walLog adds integrity checks, deferred syncs and the mark to the library's log.
type walLog struct {
	*wal.WAL
	path     string
	files    *deferredFiles
	vote     *vote
	encoder  recordEncoder
	appended atomic.Bool // since Open
	once     sync.Once
	err      error // result of Close
}

var _ raft.MonotonicLogStore = (*walLog)(nil)

// open checks the vote and the segments, and only then repairs the effects of a crash and opens the log.
func (l *walLog) open(path string, files types.VFS, store VoteStore, meta *walMeta, snaps raft.SnapshotStore) (err error) {
	var hasVote bool
	if l.vote, hasVote, err = readVote(store); err != nil {
		return err
	}
	if !hasVote {
		if names, err := l.files.ListDir(path); err != nil || slices.ContainsFunc(names, isSegmentName) {
			return cmp.Or(err, errors.New("its vote is missing"))
		}
		if err := l.vote.update(nil); err != nil {
			return writeError{err}
		}
	}
	found, err := checkWAL(path, files, meta)
	if err != nil {
		return err
	}
	listed, err := snaps.List()
	if err != nil {
		return err
	}
	var snapshot uint64
	if len(listed) > 0 {
		if err := l.vote.state.Load().checkSnapshot(listed[0]); err != nil {
			return err
		}
		snapshot = listed[0].Index
	}
	if err := l.vote.state.Load().checkMark(found.last, snapshot); err != nil {
		return err
	}
	if err := found.repair(); err != nil {
		return writeError{err}
	}
	l.WAL, err = wal.Open(
		path,
		wal.WithLogger(hclog.NewNullLogger()),
		wal.WithMetaStore(meta),
		wal.WithSegmentFiler(
			walFiler{segment.NewFiler(path, l.files), l.files},
		),
		wal.WithCodec(&l.encoder),
		wal.WithSegmentSize(int(l.files.segmentBytes)),
	)
	if err != nil && !errors.Is(err, wal.ErrCorrupt) {
		return writeError{err}
	} else if err != nil {
		return err
	}
	l.vote.synced.Store(found.last)
	l.vote.check = func() error { return l.files.checkNewestSegment(path) }
	return l.checkEntries(found.last, snapshot)
}

// checkedEntriesMax bounds the entries before the snapshot that a start reads. A large database keeps many more.
const checkedEntriesMax = 4096

func isSegmentName(name string) bool { return strings.HasSuffix(name, segmentPattern[1:]) }

// checkEntries checks that the library's log ends at end, as the segments do. It reads the first and the last
// entry, and the newest of those that a snapshot covers: Raft reads the later ones when it starts.
func (l *walLog) checkEntries(end, snapshot uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	last, err := l.LastIndex()
	switch {
	case err != nil:
		return err
	case last != end:
		return fmt.Errorf("it ends at entry %d, but its last segment at %d", last, end)
	}
	for index := first; index != 0 && index <= last; index++ {
		if index > max(first, snapshot) {
			index = last
		} else if index > first && index+checkedEntriesMax < snapshot {
			index = min(snapshot-checkedEntriesMax, last)
		}
		if err := l.GetLog(index, new(raft.Log)); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return nil
}

// GetLog also checks the entry's index: the checksum proves only that the
// record is intact. The library would return trimmed entries of its last segment until it is opened again.
func (l *walLog) GetLog(index uint64, out *raft.Log) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	if index < first {
		return raft.ErrLogNotFound
	}
	err = l.WAL.GetLog(index, out)
	if errors.Is(err, os.ErrClosed) {
		// A truncation has removed the segment between the lookup and the read of
		// raft-wal 0.4.1. Retry: the entry is now elsewhere, or gone.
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

// Close writes the mark, so that after a clean stop even the last append cannot vanish undetected.
func (l *walLog) Close() error {
	l.once.Do(func() {
		err := l.files.runDeferredSync()
		if err == nil && l.appended.Load() {
			err = l.vote.update(nil)
		}
		l.err = errors.Join(err, l.WAL.Close(), l.vote.close())
		l.files.removals.Wait()
	})
	return l.err
}

// walCodec appends an xxHash64 checksum to the library's record.
type walCodec struct{ wal.BinaryCodec }

func (walCodec) ID() uint64 { return walCodecID }

func (c walCodec) Encode(l *raft.Log, w io.Writer) error {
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

type walFiler struct {
	*segment.Filer
	files *deferredFiles
}

func (f walFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	info.Codec = walCodecID
	return f.wrapWriter(f.Filer.Create(info))
}

func (f walFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	return f.wrapWriter(f.Filer.RecoverTail(info))
}

func (f walFiler) wrapWriter(w types.SegmentWriter, err error) (types.SegmentWriter, error) {
	if err != nil {
		return nil, err
	}
	return sealingWriter{w, f.files}, nil
}
