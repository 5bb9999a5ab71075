package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"time"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// A segment file begins with a header of 32 bytes. Frames follow, each at a
// multiple of eight: one byte of type, three of zero, four of length (of a
// commit: CRC-32C) in little-endian order, then the payload. An append is some
// entries and a commit. The CRC of a commit covers everything since the
// previous commit, in the first append the header too. The index of a full
// segment stands before its last commit. Unwritten space is zero.
const (
	walHeaderBytes      = 32
	walFrameHeaderBytes = 8
	walFrameEntry       = byte(segment.FrameEntry)
	walFrameIndex       = byte(segment.FrameIndex)
	walFrameCommit      = byte(segment.FrameCommit)
)

var walCRC = crc32.MakeTable(crc32.Castagnoli)

// checkedWAL is the result of checkWAL.
type checkedWAL struct {
	last uint64 // the index of the last entry; 0 if the log is empty
	// repair removes the effects of a crash.
	repair func() error
}

// checkWAL detects damage that the library would miss or mistake for the log's end. It changes nothing.
func checkWAL(path string, files types.VFS, meta types.MetaStore) (found checkedWAL, err error) {
	state, err := meta.Load(path)
	found.repair = func() error { return nil }
	for i, s := range state.Segments {
		last := i == len(state.Segments)-1
		switch {
		case err != nil:
		case s.ID >= state.NextSegmentID, last != s.SealTime.IsZero(), s.Codec != walCodecID, s.SizeLimit > segment.MaxEntrySize:
			err = errors.New("its metadata are damaged")
		case !last && s.MaxIndex+1 != state.Segments[i+1].BaseIndex:
			err = fmt.Errorf("its segments leave a gap after entry %d", s.MaxIndex)
		case !last:
			found.last, err = s.MaxIndex, checkSealedSegment(path, files, s)
		default:
			err = found.checkTail(path, files, meta, state)
		}
	}
	return found, err
}

// checkSealedSegment checks only a sealed segment's length: each record is checked
// when it is read.
func checkSealedSegment(path string, files types.VFS, s types.SegmentInfo) error {
	name := segment.FileName(s)
	f, err := files.OpenReader(path, name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	need := s.IndexStart + 4*(s.MaxIndex-s.BaseIndex+1)
	if _, err := f.ReadAt(make([]byte, 1), int64(need)-1); errors.Is(err, io.EOF) {
		return fmt.Errorf("segment %s has fewer than %d bytes: it is truncated", name, need)
	} else if err != nil {
		return err
	}
	return nil
}

// checkTail checks the last segment. It plans the repair of four states that a crash or a
// full disk may leave: a missing file, a file that is not fully allocated, a
// torn append, and a full segment that the metadata does not record as sealed.
func (c *checkedWAL) checkTail(path string, files types.VFS, meta types.MetaStore, state types.PersistentState) error {
	s := state.Segments[len(state.Segments)-1]
	name := segment.FileName(s)
	data, err := readSegment(files, path, name, int(s.SizeLimit))
	if errors.Is(err, os.ErrNotExist) {
		return nil // a segment is added to the metadata before its file is created
	}
	if err != nil {
		return err
	}
	if uint64(len(data)) < uint64(s.SizeLimit) {
		if len(bytes.TrimRight(data, "\x00")) == 0 {
			// Nothing is written before the file is fully allocated. Delete it: the
			// library recreates a missing segment at full size, but would continue in
			// a short file.
			c.repair = func() error { return files.Delete(path, name) }
			return nil
		}
		return fmt.Errorf("segment %s has %d bytes, not %d: it is truncated", name, len(data), s.SizeLimit)
	}
	tail := scanSegment(data)
	if tail.damage != 0 {
		return fmt.Errorf("segment %s is damaged after byte %d: whole entries follow at byte %d", name, tail.end, tail.damage)
	}
	if tail.entries > 0 {
		c.last = s.BaseIndex + uint64(tail.entries) - 1
	}
	c.repair = func() error {
		if err := repairTail(path, name, files, data, tail); err != nil || tail.index == 0 {
			return err
		}
		// Seal the full segment, or the library would reject every append forever.
		return meta.CommitState(withRotatedSegment(state, c.last, tail.index))
	}
	return nil
}

// repairTail makes the last segment, whose content is data, end durably with its last complete append.
func repairTail(path, name string, files types.VFS, data []byte, tail segmentTail) error {
	if rest := len(bytes.TrimRight(data[tail.end:], "\x00")); rest > 0 {
		// Zero the stale bytes after the end, so that the next start cannot mistake
		// them for entries.
		if err := writeDurably(files, path, name, int64(tail.end), make([]byte, rest)); err != nil {
			return err
		}
	}
	if tail.entries == 0 {
		return nil
	}
	// Rewrite and sync the newest append, which counts from now on. It may never
	// have been synced: the process was killed first, or the kernel discarded it
	// after an error.
	return writeDurably(files, path, name, int64(tail.last), data[tail.last:tail.end])
}

// withRotatedSegment returns state with its last segment sealed at end, and a new segment
// added.
func withRotatedSegment(state types.PersistentState, end, index uint64) types.PersistentState {
	full := &state.Segments[len(state.Segments)-1]
	full.SealTime, full.MaxIndex, full.IndexStart = time.Now(), end, index
	state.Segments = append(state.Segments, types.SegmentInfo{
		ID: state.NextSegmentID, BaseIndex: end + 1, MinIndex: end + 1,
		SizeLimit: full.SizeLimit, Codec: full.Codec, CreateTime: time.Now(),
	})
	state.NextSegmentID++
	return state
}

// writeDurably writes and syncs.
func writeDurably(files types.VFS, path, name string, at int64, b []byte) error {
	f, err := files.OpenWriter(path, name)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, at)
	return errors.Join(err, f.Sync(), f.Close())
}

// readSegment reads a whole file, of about size bytes.
func readSegment(files types.VFS, path, name string, size int) ([]byte, error) {
	f, err := files.OpenReader(path, name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	buf := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	_, err = buf.ReadFrom(io.NewSectionReader(f, 0, math.MaxInt64))
	return buf.Bytes(), err
}

// segmentTail is the result of scanning a segment.
type segmentTail struct {
	last    int    // offset of the last complete append
	end     int    // offset after that append; 0 if there is no complete append
	entries int    // number of entries before end
	index   uint64 // offset of the segment's index; 0 if the segment is not full
	damage  int    // offset of a complete append that follows invalid data; 0 if there is none
}

// scanSegment reads appends from the beginning. Only a single torn append may
// follow the last complete append, because an append starts only after its
// predecessor is synced. So a complete append after invalid data proves that
// synced data was damaged.
func scanSegment(data []byte) segmentTail {
	var t segmentTail
	from := walHeaderBytes
	for {
		a, ok := scanAppend(data, t.end, from)
		if !ok {
			break
		}
		t.last, t.end, t.entries = t.end, a.end, t.entries+a.entries
		t.index = max(t.index, a.index)
		from = t.end
	}
	rest := t.end + len(bytes.TrimRight(data[t.end:], "\x00"))
	// Find where the invalid append ends: first at any commit frame, then by
	// following its frames, in case its commit frame is the damaged part.
	for at := t.end; at+walFrameHeaderBytes <= rest; at += walFrameHeaderBytes { // frames and t.end are aligned
		commit := data[at] == walFrameCommit && data[at+1]|data[at+2]|data[at+3] == 0
		if commit && t.detectDamageAfter(data, at) {
			return t
		}
	}
	for at := from; at+walFrameHeaderBytes <= rest; {
		if t.detectDamageAfter(data, at) {
			return t
		}
		next, ok := nextFrame(data, at)
		if !ok {
			break
		}
		at = next
	}
	return t
}

// detectDamageAfter reports whether a complete append follows the frame header at offset
// at, and records it in t.damage.
func (t *segmentTail) detectDamageAfter(data []byte, at int) bool {
	next := at + walFrameHeaderBytes
	if a, ok := scanAppend(data, next, next); ok && a.entries > 0 {
		t.damage = next
	}
	return t.damage != 0
}

// scanAppend reads the append whose first frame is at from. Its commit's CRC
// covers the bytes from sumFrom on.
func scanAppend(data []byte, sumFrom, from int) (a segmentTail, ok bool) {
	for at := from; ; {
		next, ok := nextFrame(data, at)
		if !ok {
			return a, false
		}
		switch data[at] {
		case walFrameCommit:
			a.end = next
			return a, binary.LittleEndian.Uint32(data[at+4:]) == crc32.Checksum(data[sumFrom:at], walCRC)
		case walFrameEntry:
			a.entries++
		case walFrameIndex:
			a.index = uint64(at + walFrameHeaderBytes)
		}
		at = next
	}
}

// nextFrame returns the end of the frame at offset at, which may lie beyond
// data, or false if there is no valid frame.
func nextFrame(data []byte, at int) (next int, ok bool) {
	if at+walFrameHeaderBytes > len(data) {
		return 0, false
	}
	head := data[at : at+walFrameHeaderBytes]
	if head[1]|head[2]|head[3] != 0 { // in a commit frame, no CRC covers these bytes
		return 0, false
	}
	next = at + walFrameHeaderBytes
	n := binary.LittleEndian.Uint32(head[4:])
	switch head[0] {
	case walFrameCommit:
		return next, true
	case walFrameEntry, walFrameIndex:
		if uint64(n) > uint64(len(data)) {
			return 0, false
		}
		return next + (int(n)+walFrameHeaderBytes-1)/walFrameHeaderBytes*walFrameHeaderBytes, true
	}
	return 0, false
}
