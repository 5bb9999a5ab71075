package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/klauspost/compress/s2"

	"github.com/baton-cluster/baton/internal/wire"
)

const headerBytes = len(fileMagic) + 4

func TestFileRoundTrip(t *testing.T) {
	for name, f := range map[string]*FSM{
		"empty":       New(nil),
		"small":       populated(t, 3, 10),
		"many blocks": populated(t, 3000, 500),
		"big rows":    populated(t, 5, wire.ValueBytesMax),
	} {
		t.Run(name, func(t *testing.T) {
			file := snapshotFile(t, f)
			s, err := readSnapshot(bytes.NewReader(file))
			if err != nil {
				t.Fatal(err)
			}
			if hash, at, _ := f.HashAt(0); s.Hash() != hash || s.Index() != at {
				t.Fatalf("hash %x at %d, want %x at %d", s.Hash(), s.Index(), hash, at)
			}
		})
	}
	if n := len(blocks(snapshotFile(t, populated(t, 3000, 500)))); n < 3 {
		t.Fatalf("only %d blocks: the test does not show much", n)
	}
}

// testdata/snapshot-vN was written by the first release that had format N. It
// must be readable, with the hash that it had then, as long as that format is.
func TestFileGolden(t *testing.T) {
	for version := 6; version <= fileVersion; version++ {
		name := fmt.Sprintf("testdata/snapshot-v%d", version)
		if os.Getenv("WRITE_GOLDEN") != "" && version == fileVersion {
			if err := os.WriteFile(name, snapshotFile(t, populated(t, 20, 50)), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		file, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if got := binary.BigEndian.Uint32(file[len(fileMagic):]); got != uint32(version) {
			t.Errorf("%s has format %d", name, got)
		}
		s, err := readSnapshot(bytes.NewReader(file))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if s.Counts().Sessions != 20 || s.Index() != 21 {
			t.Errorf("%s: %d sessions at index %d", name, s.Counts().Sessions, s.Index())
		}
		for n := range file {
			refused(t, name+" cut", file[:n])
			bad := bytes.Clone(file)
			bad[n] ^= 1 << (n % 8)
			refused(t, name+" flipped", bad)
		}
	}
}

// refused checks that the reader rejects the file with the typed error.
func refused(t *testing.T, name string, file []byte) {
	t.Helper()
	s, err := readSnapshot(bytes.NewReader(file))
	if s != nil || !typed(err) {
		t.Errorf("%s: ReadSnapshot: %v", name, err)
	}
}

// typed reports whether err is one that ReadSnapshot may return for a file. Damage may look
// like a later version.
func typed(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.Code_SNAPSHOT_BAD || code == wire.Code_WRONG_VERSION
}

// A newer build's file must not be reported as damaged, because operators remove
// damaged files.
func TestNewerFiles(t *testing.T) {
	later := New(nil)
	apply(
		t,
		later,
		1,
		&wire.Command{
			Kind: &wire.Command_InitCluster{
				InitCluster: &wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: wire.FeatureLevel + 1},
			},
		},
	)
	format := snapshotFile(t, New(nil))
	format[len(fileMagic)+3] = fileVersion + 1
	for name, file := range map[string][]byte{
		"feature level":   snapshotFile(t, later),
		"format":          format,
		"field":           fileOf([]byte{1<<3 | 2, 3, 0xFA, 0x3F, 0}), // the first record, with field 1023
		"kind of records": fileOf([]byte{0xFA, 0x3F, 0}),
	} {
		if _, err := readSnapshot(bytes.NewReader(file)); wire.CodeOf(err) != wire.Code_WRONG_VERSION {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A node's record may have a newer level than its snapshot and its log, so each of these is checked by itself.
func TestRefusesOldLevel(t *testing.T) {
	const old = wire.OldestLevel - 1
	first := &wire.Entry{Commands: []*wire.Command{
		{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: old}}},
	}}
	_, _, manifestErr := cutManifest(manifest{FeatureLevel: old}.encode())
	for name, err := range map[string]error{"snapshot": manifestErr, "log": checkEntry(first)} {
		if wire.CodeOf(err) != wire.Code_WRONG_VERSION || !errors.Is(err, wire.ErrLevelTooOld) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// fileOf returns a file of one record.
func fileOf(record []byte) []byte {
	var b bytes.Buffer
	b.Write(append([]byte(fileMagic), 0, 0, 0, fileVersion))
	w := blockWriter{w: &b}
	_, _ = w.writeRecord(record), w.writeBlock()
	return b.Bytes()
}

func TestEveryTruncationIsFound(t *testing.T) {
	file := snapshotFile(t, populated(t, 3, 20))
	for n := range len(file) {
		refused(t, "cut", file[:n])
	}
	refused(t, "longer", append(bytes.Clone(file), 0))
}

func TestEveryBitFlipIsFound(t *testing.T) {
	file := snapshotFile(t, populated(t, 2, 20))
	for i := range file {
		for bit := range 8 {
			if i >= headerBytes+blockHeaderBytes && bit != i%8 {
				continue // one bit of each byte will do where a checksum guards it
			}
			bad := bytes.Clone(file)
			bad[i] ^= 1 << bit
			refused(t, "flip", bad)
		}
	}
}

func blocks(file []byte) [][]byte {
	var list [][]byte
	for rest := file[headerBytes:]; len(rest) > 0; {
		n := blockHeaderBytes + int(binary.BigEndian.Uint32(rest[4:]))
		list = append(list, rest[:n])
		rest = rest[n:]
	}
	return list
}

// Intact blocks in the wrong place are detected.
func TestMisplacedBlocksAreFound(t *testing.T) {
	file := snapshotFile(t, populated(t, 3000, 500))
	list := blocks(file)
	join := func(blocks ...[]byte) []byte {
		return append(bytes.Clone(file[:headerBytes]), bytes.Join(blocks, nil)...)
	}
	last := len(list) - 1
	refused(t, "without the first", join(list[1:]...))
	refused(t, "without the last", join(list[:last]...))
	refused(t, "without the second", join(append([][]byte{list[0]}, list[2:]...)...))
	refused(t, "one twice", join(append([][]byte{list[0], list[1]}, list[1:]...)...))
	refused(t, "swapped", join(append([][]byte{list[1], list[0]}, list[2:]...)...))
	refused(t, "the last twice", join(append(append([][]byte{}, list...), list[last])...))
	other := blocks(snapshotFile(t, populated(t, 3000, 499)))
	refused(t, "of another snapshot", join(append([][]byte{other[0]}, list[1:]...)...))
}

// A corrupt length does not cause a large allocation.
func TestLyingLengthsAllocateLittle(t *testing.T) {
	header := append([]byte(fileMagic), 0, 0, 0, fileVersion)
	for _, lengths := range [][2]uint32{{rawBytesMax, rawBytesMax}, {1 << 31, 1 << 31}, {1, 1<<32 - 1}, {0, 5}, {5, 0}} {
		file := binary.BigEndian.AppendUint32(bytes.Clone(header), lengths[0])
		file = binary.BigEndian.AppendUint32(file, lengths[1])
		file = append(file, make([]byte, 100)...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := readSnapshot(bytes.NewReader(file))
		runtime.ReadMemStats(&after)
		if wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
			t.Errorf("%v: %v", lengths, err)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 2<<20 {
			t.Errorf("%v: %d bytes allocated", lengths, used)
		}
	}
}

// A false length inside a compressed block with a valid checksum does not cause a large
// allocation.
func TestLyingBlockAllocatesLittle(t *testing.T) {
	body := binary.AppendUvarint(nil, 1<<32-1)
	file := append([]byte(fileMagic), 0, 0, 0, fileVersion)
	file = binary.BigEndian.AppendUint32(file, 100)
	file = binary.BigEndian.AppendUint32(file, uint32(len(body)))
	file = append(binary.BigEndian.AppendUint64(file, xxhash.Sum64(body)), body...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	refused(t, "a block that claims 4 GiB", file)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > 2<<20 {
		t.Errorf("%d bytes allocated", used)
	}
}

// A block of empty records needs no more memory than the largest valid block.
func TestCrumbsAllocateLittle(t *testing.T) {
	// The second is records of one part each: an empty row.
	for name, raw := range map[string][]byte{
		"empty":    make([]byte, RecordBytesMax),
		"one part": bytes.Repeat([]byte{2, 2<<3 | 2, 0}, RecordBytesMax/3),
	} {
		//lint:ignore SA1019 the format of backups has blocks of S2.
		body := s2.Encode(nil, raw)
		file := append([]byte(fileMagic), 0, 0, 0, fileVersion)
		file = binary.BigEndian.AppendUint32(file, uint32(len(raw)))
		file = binary.BigEndian.AppendUint32(file, uint32(len(body)))
		file = append(binary.BigEndian.AppendUint64(file, xxhash.Sum64(body)), body...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		refused(t, name, file)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 144<<20 {
			t.Errorf("%s: %d bytes allocated", name, used)
		}
	}
}

type failing struct {
	after int
	err   error
}

func (f *failing) Write(p []byte) (int, error) {
	if f.after -= len(p); f.after < 0 {
		return 0, f.err
	}
	return len(p), nil
}

func TestWriteErrorsAreReturned(t *testing.T) {
	f := populated(t, 3000, 500)
	size := len(snapshotFile(t, f))
	full := errors.New("disk full")
	for _, after := range []int{0, headerBytes, size / 2, size - 1} {
		f.mu.Lock()
		snap := f.store.Snapshot()
		f.mu.Unlock()
		if err := WriteSnapshot(&failing{after, full}, snap); !errors.Is(err, full) {
			t.Errorf("after %d bytes: %v", after, err)
		}
	}
}

func FuzzReadSnapshot(f *testing.F) {
	file := snapshotFile(f, populated(f, 3, 20))
	f.Add(file, true)
	f.Add(file[:len(file)/2], false)
	f.Add(snapshotFile(f, New(nil)), true)
	f.Add([]byte(fileMagic), false)
	f.Fuzz(func(t *testing.T, b []byte, fix bool) {
		if fix { // repair the first block's checksum, so that its content is parsed
			b = bytes.Clone(b)
			if len(b) >= headerBytes+blockHeaderBytes {
				head, body := b[headerBytes:], b[headerBytes+blockHeaderBytes:]
				if n := binary.BigEndian.Uint32(head[4:]); int64(n) <= int64(len(body)) {
					binary.BigEndian.PutUint64(head[8:], xxhash.Sum64(body[:n]))
				}
			}
		}
		s, err := readSnapshot(bytes.NewReader(b))
		if err != nil && !typed(err) {
			t.Fatalf("not the typed error: %v", err)
		}
		if (s == nil) != (err != nil) {
			t.Fatalf("a store %v, error %v", s != nil, err)
		}
	})
}

// TestUnacknowledgedAnswers snapshots a state with many results of keyspace writes.
// They stay until their gateway acknowledges them, or forever if it has died. If the
// snapshot of such a state were unreadable, no node could restart.
func TestUnacknowledgedAnswers(t *testing.T) {
	op := func(kind wire.KeyOpKind, key string, args ...[]byte) *wire.KeyOp {
		return &wire.KeyOp{Kind: kind, Key: []byte(key), Args: args}
	}
	set := op(wire.KeyOpKind_KEY_OP_KIND_SET, "seen", []byte("1"))
	large := make([]byte, wire.ValueBytesMax)
	var fields [][]byte
	for i := range 30_000 {
		fields = append(fields, fmt.Appendf(nil, "field %d", i), []byte("1"))
	}
	for name, writes := range map[string][][]*wire.KeyOp{
		"long": {
			{op(wire.KeyOpKind_KEY_OP_KIND_SET, "key", large)},
			append(slices.Repeat([]*wire.KeyOp{op(wire.KeyOpKind_KEY_OP_KIND_GET, "key")}, 10), set),
		},
		"many parts": slices.Concat(
			[][]*wire.KeyOp{{op(wire.KeyOpKind_KEY_OP_KIND_HSET, "key", fields...)}},
			slices.Repeat([][]*wire.KeyOp{{op(wire.KeyOpKind_KEY_OP_KIND_HGETALL, "key"), set}}, 5),
		),
	} {
		t.Run(name, func(t *testing.T) {
			f := New(nil)
			apply(t, f, 1, initCommands()...)
			apply(t, f, 2, &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1}}})
			for i, ops := range writes {
				apply(
					t,
					f,
					uint64(i)+3,
					&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1, Seq: uint64(i) + 1, Ops: ops}}},
				)
			}
			s, err := readSnapshot(bytes.NewReader(snapshotFile(t, f)))
			if err != nil {
				t.Fatal(err)
			}
			if hash, _, _ := f.HashAt(0); s.Hash() != hash {
				t.Errorf("hash %x, want %x", s.Hash(), hash)
			}
		})
	}
}
