package fsm

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// A segment is a run of applied log entries as one file. Version 1. It has the layout of a backup (backup_file.go), but its
// own magic, and its blocks hold SegmentRecords.
const (
	segmentMagic   = "BATONLOG"
	segmentVersion = 1

	// SegmentBytes is the Segment.Bytes at which a writer ends a segment.
	SegmentBytes = 16 << 20
	// segmentEntryOverhead is added to the size of each entry, so that the size of a segment also bounds its number of entries.
	segmentEntryOverhead = 64
	// segmentBytesMax bounds the decompressed blocks that a reader accepts.
	segmentBytesMax = 2 * SegmentBytes
)

// Segment is the content of a segment file.
type Segment struct {
	Begin   *wire.SegmentBegin
	Entries []*wire.SegmentEntry
	End     *wire.SegmentEnd
	// Bytes is the size of the entries that Add has added.
	Bytes int
}

// NewSegment returns an empty segment.
func NewSegment(begin *wire.SegmentBegin) *Segment {
	return &Segment{Begin: begin, End: &wire.SegmentEnd{}}
}

// Add appends an applied entry, unless the state machine ignores entries of its type. The segment keeps l.Data.
func (s *Segment) Add(l *raft.Log) {
	e := &wire.SegmentEntry{Index: l.Index}
	switch l.Type {
	case raft.LogCommand:
		e.Data = l.Data
	case raft.LogConfiguration:
		e.Voters = VotersOf(raft.DecodeConfiguration(l.Data))
	default:
		return
	}
	s.Entries = append(s.Entries, e)
	s.Bytes += len(l.Data) + segmentEntryOverhead
	s.End.Entries++
	s.End.Last = l.Index
}

// Write writes the segment as a file.
func (s *Segment) Write(w io.Writer) error {
	_, err := w.Write(binary.BigEndian.AppendUint32([]byte(segmentMagic), segmentVersion))
	blocks := blockWriter{w: w}
	var buf []byte
	write := func(rec *wire.SegmentRecord) {
		if err == nil {
			buf, err = proto.MarshalOptions{}.MarshalAppend(buf[:0], rec)
		}
		if err == nil {
			err = blocks.appendRecord(buf)
		}
	}
	write(&wire.SegmentRecord{Kind: &wire.SegmentRecord_Begin{Begin: s.Begin}})
	for _, e := range s.Entries {
		write(&wire.SegmentRecord{Kind: &wire.SegmentRecord_Entry{Entry: e}})
	}
	write(&wire.SegmentRecord{Kind: &wire.SegmentRecord_End{End: s.End}})
	if err != nil {
		return err
	}
	return blocks.writeBlock()
}

func errBadSegment(why string) error { return wire.Errorf(wire.Code_SNAPSHOT_BAD, "%s", why) }

// ReadSegment reads and verifies a whole segment file. It fails with SNAPSHOT_BAD, or with WRONG_VERSION if only another
// build can read the file.
func ReadSegment(r io.Reader) (*Segment, error) {
	header := make([]byte, len(segmentMagic)+4)
	if _, err := io.ReadFull(r, header); err != nil || string(header[:len(segmentMagic)]) != segmentMagic {
		return nil, errBadSegment("it does not begin like a segment")
	}
	if version := binary.BigEndian.Uint32(header[len(segmentMagic):]); version != segmentVersion {
		return nil, wire.Errorf(
			wire.Code_WRONG_VERSION,
			"it has format %d, and this build reads %d: use the version that wrote it, or a later one",
			version,
			segmentVersion,
		)
	}
	s, blocks := &Segment{}, blockReader{r: r}
	for size := 0; size <= segmentBytesMax; size += len(blocks.buf) {
		err := blocks.readBlock()
		if errors.Is(err, io.EOF) {
			return s, s.checkEnd()
		}
		if err == nil {
			err = s.addRecords(blocks.buf)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, errBadSegment("it is too large")
}

func (s *Segment) addRecords(block []byte) error {
	for len(block) > 0 {
		body, n := protowire.ConsumeBytes(block)
		rec := &wire.SegmentRecord{}
		if n < 0 || proto.Unmarshal(body, rec) != nil {
			return errBadSegment("a record is unreadable")
		}
		block = block[n:]
		switch level := rec.GetBegin().GetFeatureLevel(); {
		case level > wire.FeatureLevel:
			return wire.Errorf(
				wire.Code_WRONG_VERSION,
				"it has feature level %d, and this build knows %d: use the version that wrote it, or a later one",
				level,
				wire.FeatureLevel,
			)
		case s.Begin == nil && rec.GetBegin() != nil:
			if err := wire.CheckOldestLevel("the log", level); err != nil {
				return err
			}
			s.Begin = rec.GetBegin()
		case s.Begin == nil || s.End != nil:
			return errBadSegment("a record is out of place")
		case rec.GetEnd() != nil:
			s.End = rec.GetEnd()
		case rec.GetEntry().GetIndex() <= s.lastIndex():
			return errBadSegment("its entries are out of order")
		default:
			s.Entries = append(s.Entries, rec.GetEntry())
		}
	}
	return nil
}

// lastIndex returns the index of the last entry so far, or else the index before the segment.
func (s *Segment) lastIndex() uint64 {
	if len(s.Entries) == 0 {
		return max(s.Begin.GetFirst(), 1) - 1
	}
	return s.Entries[len(s.Entries)-1].GetIndex()
}

func (s *Segment) checkEnd() error {
	if s.End == nil || s.End.GetEntries() != uint64(len(s.Entries)) || s.End.GetLast() != s.lastIndex() {
		return errBadSegment("it is cut short, or lacks a block")
	}
	return nil
}

// Replay applies an entry of a segment, whose index is above that of the state. decoded is its data, or nil for a
// configuration. Raft must not be running, and no subscriber is notified.
func (f *FSM) Replay(e *wire.SegmentEntry, decoded *wire.Entry) {
	f.changing.Lock()
	defer f.changing.Unlock()
	if f.db != nil {
		f.db.AwaitWriteBack()
	}
	f.applyEntry(e.GetIndex(), decoded, func(s *store.Store, index uint64, _ *wire.Entry) ([]*wire.Result, []state.Event) {
		if decoded == nil {
			return nil, s.SetVoters(index, e.GetVoters())
		}
		return nil, s.ApplyWithoutResults(index, decoded)
	})
}
