package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"

	"github.com/cespare/xxhash/v2"
	"github.com/klauspost/compress/s2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The snapshot file, version 3. Numbers are big-endian.
//
//	magic    8 bytes "BATONSNP"
//	version  u32
//	blocks   until the end of the file, each
//	  raw length         u32, of the decompressed content
//	  compressed length  u32
//	  checksum           u64, xxhash64 of the compressed bytes
//	  compressed bytes   an S2 block
//
// A block's content is whole SnapshotRecords, each preceded by its length as a
// protobuf varint. The last record of the last block is the SnapshotEnd, with
// the number of records before it and the state hash: it shows blocks that are
// missing, repeated or of another file.
const (
	fileMagic   = "BATONSNP"
	fileVersion = 3 // 1 and 2 were never released

	blockHeaderBytes = 4 + 4 + 8
	// blockBytes is where a block is ended: large enough to compress well, small
	// enough that a bad one is found early.
	blockBytes = 256 << 10
	// RecordBytesMax bounds one record, but for those of writers. The largest is a session
	// with state, outbox, replies and windows all full: below 12 MiB.
	RecordBytesMax = 16 << 20
	// writerBytesMax bounds the record of a gateway's writer. It holds all answers that the
	// gateway has not acknowledged. The key space takes no further write of it while these
	// have 16 MiB, and the last answer may have as much again and more.
	writerBytesMax = 64 << 20
	rawBytesMax    = blockBytes + writerBytesMax + 16
	// blockItemsMax bounds a block's records and the parts of them: those of the last
	// as itemsMax says, those before have two bytes each, at least.
	blockItemsMax = itemsMax + blockBytes/2
	// readStep is how much is allocated ahead of what has been read, so that a
	// length which lies costs nothing.
	readStep = 64 << 10
)

// badFile makes the error for a file that cannot be used.
func badFile(format string, args ...any) error {
	return wire.Errorf(wire.Code_SNAPSHOT_BAD, "snapshot file: %s", fmt.Sprintf(format, args...))
}

// newerFile makes the error for a file that a newer build wrote.
func newerFile(why error) error {
	return wire.Errorf(wire.Code_WRONG_VERSION, "snapshot file: %s: use the version that wrote it, or a later one", wire.AsError(why).Message)
}

// WriteSnapshot writes a snapshot file. It does not sync.
func WriteSnapshot(w io.Writer, s *store.Snapshot) error {
	b := blockWriter{w: w}
	header := binary.BigEndian.AppendUint32([]byte(fileMagic), fileVersion)
	if _, err := w.Write(header); err != nil {
		return err
	}
	if err := s.Records(b.record); err != nil {
		return err
	}
	return b.flush()
}

// writerField is where a record holds a gateway's writer.
var writerField = (&wire.SnapshotRecord{}).ProtoReflect().Descriptor().Fields().ByName("key_writer").Number()

func isWriter(record []byte) bool {
	field, _, _ := protowire.ConsumeTag(record)
	return field == writerField
}

// bytesMax returns how many bytes a record may have.
func bytesMax(record []byte) int {
	if isWriter(record) {
		return writerBytesMax
	}
	return RecordBytesMax
}

type blockWriter struct {
	w    io.Writer
	raw  []byte
	comp []byte
}

func (b *blockWriter) record(rec []byte) error {
	if most := bytesMax(rec); len(rec) > most {
		return badFile("a record has %d bytes, at most %d are valid", len(rec), most)
	}
	b.raw = protowire.AppendBytes(b.raw, rec)
	if len(b.raw) < blockBytes {
		return nil
	}
	return b.flush()
}

func (b *blockWriter) flush() error {
	if len(b.raw) == 0 {
		return nil
	}
	if need := blockHeaderBytes + s2.MaxEncodedLen(len(b.raw)); len(b.comp) < need {
		b.comp = make([]byte, need)
	}
	body := s2.Encode(b.comp[blockHeaderBytes:], b.raw)
	binary.BigEndian.PutUint32(b.comp[0:], uint32(len(b.raw)))
	binary.BigEndian.PutUint32(b.comp[4:], uint32(len(body)))
	binary.BigEndian.PutUint64(b.comp[8:], xxhash.Sum64(body))
	b.raw = b.raw[:0]
	_, err := b.w.Write(b.comp[:blockHeaderBytes+len(body)])
	runtime.Gosched() // the next block can wait, and entries should not
	return err
}

// ReadSnapshot reads a snapshot file into a new store: all of it, verified from first
// to last byte, the state hash included, or an error, which for an unusable file is a
// *wire.Error with SNAPSHOT_BAD, or WRONG_VERSION if only a newer build can read it. Blocks
// are decoded on one goroutine while rows are built from those before on another.
func ReadSnapshot(r io.Reader) (*store.Store, error) {
	b := blockReader{r: r}
	if err := b.header(); err != nil {
		return nil, err
	}
	a := b.ahead()
	defer a.stop()
	s, err := store.Load(a.next)
	switch {
	case err == nil || wire.CodeOf(err) == wire.Code_SNAPSHOT_BAD:
		return s, err
	case wire.CodeOf(err) == wire.Code_WRONG_VERSION:
		return nil, newerFile(err)
	}
	return nil, badFile("%v: restore another snapshot, or let this node join again", err)
}

// readAhead is a file whose blocks are decoded before they are asked for.
type readAhead struct {
	blocks  chan decoded
	stopped chan struct{}
	now     decoded
}

// decoded is the records of a block, and why there is no block after it.
type decoded struct {
	records []*wire.SnapshotRecord
	err     error
}

func (b *blockReader) ahead() *readAhead {
	a := &readAhead{blocks: make(chan decoded, 1), stopped: make(chan struct{})}
	go func() {
		defer close(a.blocks)
		for {
			var d decoded
			d.records, d.err = b.records()
			select {
			case a.blocks <- d:
			case <-a.stopped:
				return
			}
			if d.err != nil {
				return
			}
		}
	}()
	return a
}

// next returns the next record, or io.EOF at the end of the last block.
func (a *readAhead) next() (*wire.SnapshotRecord, error) {
	for len(a.now.records) == 0 {
		if a.now.err != nil {
			return nil, a.now.err
		}
		a.now = <-a.blocks
	}
	rec := a.now.records[0]
	a.now.records = a.now.records[1:]
	return rec, nil
}

// stop waits until nothing reads the file any more.
func (a *readAhead) stop() {
	close(a.stopped)
	for range a.blocks { // until it is closed
	}
}

type blockReader struct {
	r      io.Reader
	blocks int
	comp   bytes.Buffer
	buf    []byte // decompressed block
}

// expandS2 looks at the block's own length first: Decode allocates as much.
func expandS2(buf, comp []byte, raw int) ([]byte, error) {
	if n, err := s2.DecodedLen(comp); err != nil || n != raw {
		return nil, s2.ErrCorrupt
	}
	return s2.Decode(buf[:cap(buf)], comp)
}

func (b *blockReader) header() error {
	header := make([]byte, len(fileMagic)+4)
	if _, err := io.ReadFull(b.r, header); err != nil {
		return badFile("no header: %v", err)
	}
	if string(header[:len(fileMagic)]) != fileMagic {
		return badFile("wrong magic number")
	}
	switch version := binary.BigEndian.Uint32(header[len(fileMagic):]); {
	case version > fileVersion:
		return newerFile(fmt.Errorf("format %d, this build reads %d", version, fileVersion))
	case version < fileVersion:
		return badFile("format %d is from before release 0.1, and only the build that wrote it can read it", version)
	}
	return nil
}

// records returns those of the next block, or io.EOF after the last.
func (b *blockReader) records() ([]*wire.SnapshotRecord, error) {
	if err := b.block(); err != nil {
		return nil, err
	}
	var list []*wire.SnapshotRecord
	items := blockItemsMax
	for rest := b.buf; len(rest) > 0; {
		body, n := protowire.ConsumeBytes(rest)
		if items--; n < 0 || len(body) > bytesMax(body) || items < 0 {
			return list, badFile("block %d: bad record length", b.blocks)
		}
		rest = rest[n:]
		parts := &items
		if isWriter(body) { // a hash has up to a hundred thousand fields, and an answer may hold many
			most := len(body)
			parts = &most
		}
		if err := recordShape.walk(body, parts); wire.CodeOf(err) == wire.Code_WRONG_VERSION {
			return list, err
		} else if err != nil {
			return list, badFile("block %d: %v", b.blocks, err)
		}
		rec := &wire.SnapshotRecord{}
		if err := proto.Unmarshal(body, rec); err != nil {
			return list, badFile("block %d: %v", b.blocks, err)
		}
		list = append(list, rec)
	}
	return list, nil
}

// block reads, verifies and decompresses the next block.
func (b *blockReader) block() error {
	var header [blockHeaderBytes]byte
	if _, err := io.ReadFull(b.r, header[:]); err != nil {
		if errors.Is(err, io.EOF) {
			return io.EOF
		}
		return badFile("block %d: cut off in its header", b.blocks+1)
	}
	b.blocks++
	raw := binary.BigEndian.Uint32(header[0:])
	comp := binary.BigEndian.Uint32(header[4:])
	if raw == 0 || raw > rawBytesMax || comp == 0 || comp > rawBytesMax {
		return badFile("block %d: lengths %d and %d are out of bounds", b.blocks, raw, comp)
	}
	b.comp.Reset()
	for left := int64(comp); left > 0; {
		n, err := io.CopyN(&b.comp, b.r, min(left, readStep))
		left -= n
		if err != nil {
			return badFile("block %d: cut off: %v", b.blocks, err)
		}
	}
	if xxhash.Sum64(b.comp.Bytes()) != binary.BigEndian.Uint64(header[8:]) {
		return badFile("block %d: checksum mismatch: the file is damaged", b.blocks)
	}
	var err error
	b.buf, err = expandS2(b.buf, b.comp.Bytes(), int(raw))
	if err != nil || len(b.buf) != int(raw) {
		return badFile("block %d: %d bytes instead of %d: %v", b.blocks, len(b.buf), raw, err)
	}
	return nil
}
