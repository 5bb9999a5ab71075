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
	"github.com/baton-cluster/baton/store/state"
)

// A backup is a snapshot as one file, which does not depend on the format of the database. Version 6. Numbers are big-endian.
//
//	magic    8 bytes "BATONSNP"
//	version  u32
//	blocks   until the end of the file, each
//	  raw length         u32, of the decompressed content
//	  compressed length  u32
//	  checksum           u64, xxhash64 of the compressed bytes
//	  compressed bytes   an S2 block
//
// A block holds whole SnapshotRecords, each preceded by its length as a protobuf
// varint. The last record of the last block is a SnapshotEnd with the number of
// preceding records and the state hash. It detects blocks that are missing, repeated or
// from another file.
const (
	fileMagic   = "BATONSNP"
	fileVersion = 6

	blockHeaderBytes = 4 + 4 + 8
	// blockBytes is the size at which a block is flushed: large enough to compress
	// well, and small enough that damage is detected early.
	blockBytes = 256 << 10
	// RecordBytesMax bounds every record except a KeyWriter. The largest is a parcel.
	RecordBytesMax = wire.ParcelBytesMax + 1<<20
	// writerBytesMax bounds a KeyWriter record, which holds all results that a gateway
	// has not acknowledged. The keyspace refuses the gateway's writes once these
	// results reach 16 MiB, but the last result can add more than that again.
	writerBytesMax = 64 << 20
	rawBytesMax    = blockBytes + writerBytesMax + 16
	// blockItemsMax bounds the records and length-delimited fields in a block: itemsMax
	// for the last record, plus one for every two bytes before it.
	blockItemsMax = itemsMax + blockBytes/2
	// readStep bounds the allocation ahead of the bytes actually read, so that a
	// corrupt length cannot cause a large allocation.
	readStep = 64 << 10
)

// errBadFile returns the error for a damaged or unusable file.
func errBadFile(format string, args ...any) error {
	return wire.Errorf(wire.Code_SNAPSHOT_BAD, "snapshot file: %s", fmt.Sprintf(format, args...))
}

// errNewerFile returns the error for a file that a newer build wrote.
func errNewerFile(why error) error {
	return wire.Errorf(
		wire.Code_WRONG_VERSION,
		"snapshot file: %s: use the version that wrote it, or a later one",
		wire.AsError(why).Message,
	)
}

// WriteSnapshot writes a snapshot file. It does not sync.
func WriteSnapshot(w io.Writer, s *state.Snapshot) error {
	b := blockWriter{w: w}
	header := binary.BigEndian.AppendUint32([]byte(fileMagic), fileVersion)
	if _, err := w.Write(header); err != nil {
		return err
	}
	if err := s.WriteRecords(b.writeRecord); err != nil {
		return err
	}
	return b.writeBlock()
}

// writerField is the field number of SnapshotRecord.key_writer.
var writerField = (&wire.SnapshotRecord{}).ProtoReflect().Descriptor().Fields().ByName("key_writer").Number()

func isKeyWriterRecord(record []byte) bool {
	field, _, _ := protowire.ConsumeTag(record)
	return field == writerField
}

// recordLimit returns the maximum size for the given record's kind.
func recordLimit(record []byte) int {
	if isKeyWriterRecord(record) {
		return writerBytesMax
	}
	return RecordBytesMax
}

type blockWriter struct {
	w    io.Writer
	raw  []byte
	comp []byte
}

func (b *blockWriter) writeRecord(rec []byte) error {
	if limit := recordLimit(rec); len(rec) > limit {
		return errBadFile("a record has %d bytes, at most %d are valid", len(rec), limit)
	}
	return b.appendRecord(rec)
}

func (b *blockWriter) appendRecord(rec []byte) error {
	b.raw = protowire.AppendBytes(b.raw, rec)
	if len(b.raw) < blockBytes {
		return nil
	}
	return b.writeBlock()
}

func (b *blockWriter) writeBlock() error {
	if len(b.raw) == 0 {
		return nil
	}
	if need := blockHeaderBytes + s2.MaxEncodedLen(len(b.raw)); len(b.comp) < need {
		b.comp = make([]byte, need)
	}
	//lint:ignore SA1019 the format of backups has blocks of S2.
	body := s2.Encode(b.comp[blockHeaderBytes:], b.raw)
	binary.BigEndian.PutUint32(b.comp[0:], uint32(len(b.raw)))
	binary.BigEndian.PutUint32(b.comp[4:], uint32(len(body)))
	binary.BigEndian.PutUint64(b.comp[8:], xxhash.Sum64(body))
	b.raw = b.raw[:0]
	_, err := b.w.Write(b.comp[:blockHeaderBytes+len(body)])
	runtime.Gosched() // yield, so that applying entries takes precedence
	return err
}

// ReadSnapshot reads a snapshot file into an empty store, and verifies every block and the
// state hash. An unusable file yields a *wire.Error with SNAPSHOT_BAD, or WRONG_VERSION
// if only another build can read it; the store must not be used then. Decoding blocks and
// building rows run on separate goroutines.
func ReadSnapshot(r io.Reader, into *store.Store) error { return ReadRecords(r, into.Load) }

// ReadRecords is ReadSnapshot for another consumer of the records than a store. next returns io.EOF after the last record.
func ReadRecords(r io.Reader, consume func(next func() (*wire.SnapshotRecord, error)) error) error {
	b := blockReader{r: r}
	if err := b.readHeader(); err != nil {
		return err
	}
	a := b.startReadAhead()
	defer a.stop()
	switch err := consume(a.next); {
	case err == nil, wire.CodeOf(err) == wire.Code_SNAPSHOT_BAD, errors.Is(err, wire.ErrLevelTooOld):
		return err
	case wire.CodeOf(err) == wire.Code_WRONG_VERSION:
		return errNewerFile(err)
	default:
		return errBadFile("%v: restore another snapshot", err)
	}
}

// readAhead decodes the blocks of a file on a background goroutine.
type readAhead struct {
	blocks  chan decodedBlock
	stopped chan struct{}
	current decodedBlock
}

// decodedBlock holds the records of a block. err is set if no block follows.
type decodedBlock struct {
	records []*wire.SnapshotRecord
	err     error
}

func (b *blockReader) startReadAhead() *readAhead {
	a := &readAhead{blocks: make(chan decodedBlock, 1), stopped: make(chan struct{})}
	go func() {
		defer close(a.blocks)
		for {
			var d decodedBlock
			d.records, d.err = b.readRecords()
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
	for len(a.current.records) == 0 {
		if a.current.err != nil {
			return nil, a.current.err
		}
		a.current = <-a.blocks
	}
	rec := a.current.records[0]
	a.current.records = a.current.records[1:]
	return rec, nil
}

// stop ends the background goroutine and waits for it to exit.
func (a *readAhead) stop() {
	close(a.stopped)
	for range a.blocks { // drain until the goroutine closes the channel
	}
}

type blockReader struct {
	r      io.Reader
	blocks int
	comp   bytes.Buffer
	buf    []byte // decompressed block
}

// decompress decodes an S2 block. It first checks the length in the block's own header,
// because s2.Decode allocates that much.
func decompress(buf, comp []byte, raw int) ([]byte, error) {
	if n, err := s2.DecodedLen(comp); err != nil || n != raw {
		return nil, s2.ErrCorrupt
	}
	return s2.Decode(buf[:cap(buf)], comp)
}

func (b *blockReader) readHeader() error {
	header := make([]byte, len(fileMagic)+4)
	if _, err := io.ReadFull(b.r, header); err != nil {
		return errBadFile("no header: %v", err)
	}
	if string(header[:len(fileMagic)]) != fileMagic {
		return errBadFile("wrong magic number")
	}
	switch version := binary.BigEndian.Uint32(header[len(fileMagic):]); {
	case version > fileVersion:
		return errNewerFile(fmt.Errorf("format %d, this build reads %d", version, fileVersion))
	case version < fileVersion:
		return errBadFile("unknown format %d", version)
	}
	return nil
}

// readRecords returns the records of the next block, or io.EOF after the last block.
func (b *blockReader) readRecords() ([]*wire.SnapshotRecord, error) {
	if err := b.readBlock(); err != nil {
		return nil, err
	}
	var list []*wire.SnapshotRecord
	items := blockItemsMax
	for rest := b.buf; len(rest) > 0; {
		body, n := protowire.ConsumeBytes(rest)
		if items--; n < 0 || len(body) > recordLimit(body) || items < 0 {
			return list, errBadFile("block %d: bad record length", b.blocks)
		}
		rest = rest[n:]
		parts := &items
		if isKeyWriterRecord(body) { // a Redis hash has up to 100,000 fields, and a result may hold many hashes
			limit := len(body)
			parts = &limit
		}
		if err := recordSchema.validate(body, parts); wire.CodeOf(err) == wire.Code_WRONG_VERSION {
			return list, err
		} else if err != nil {
			return list, errBadFile("block %d: %v", b.blocks, err)
		}
		rec := &wire.SnapshotRecord{}
		if err := proto.Unmarshal(body, rec); err != nil {
			return list, errBadFile("block %d: %v", b.blocks, err)
		}
		list = append(list, rec)
	}
	return list, nil
}

// readBlock reads, verifies and decompresses the next block.
func (b *blockReader) readBlock() error {
	var header [blockHeaderBytes]byte
	if _, err := io.ReadFull(b.r, header[:]); err != nil {
		if errors.Is(err, io.EOF) {
			return io.EOF
		}
		return errBadFile("block %d: truncated header", b.blocks+1)
	}
	b.blocks++
	raw := binary.BigEndian.Uint32(header[0:])
	comp := binary.BigEndian.Uint32(header[4:])
	if raw == 0 || raw > rawBytesMax || comp == 0 || comp > rawBytesMax {
		return errBadFile("block %d: lengths %d and %d are out of bounds", b.blocks, raw, comp)
	}
	b.comp.Reset()
	for left := int64(comp); left > 0; {
		n, err := io.CopyN(&b.comp, b.r, min(left, readStep))
		left -= n
		if err != nil {
			return errBadFile("block %d: truncated: %v", b.blocks, err)
		}
	}
	if xxhash.Sum64(b.comp.Bytes()) != binary.BigEndian.Uint64(header[8:]) {
		return errBadFile("block %d: checksum mismatch: the file is damaged", b.blocks)
	}
	var err error
	b.buf, err = decompress(b.buf, b.comp.Bytes(), int(raw))
	if err != nil || len(b.buf) != int(raw) {
		return errBadFile("block %d: %d bytes instead of %d: %v", b.blocks, len(b.buf), raw, err)
	}
	return nil
}
