package database

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-cluster/baton/store/table"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func openDir(t *testing.T, cfg Config) *Dir {
	cfg.Path = "state"
	if cfg.OnFailure == nil {
		cfg.OnFailure = func(err error) { t.Errorf("the database has failed: %v", err) }
	}
	d := must(OpenDir(cfg))
	t.Cleanup(d.Close)
	return d
}

func open(t *testing.T, d *Dir, from *Checkpoint) *DB {
	db := must(Open(d, from))
	t.Cleanup(db.Close)
	return db
}

type model map[string][]byte

// compare compares the rows in [from, to), and the key from.
func (m model) compare(t *testing.T, src table.Source, from, to string) {
	t.Helper()
	want := slices.DeleteFunc(slices.Sorted(maps.Keys(m)), func(key string) bool { return key < from || key >= to })
	var got []string
	src.Scan([]byte(from), []byte(to), func(key, value []byte) bool {
		got = append(got, string(key))
		if !bytes.Equal(value, m[string(key)]) {
			t.Fatalf("the scan has a wrong value for %q", key)
		}
		return true
	})
	if !slices.Equal(got, want) {
		t.Fatalf("the keys in [%q, %q) are %q, want %q", from, to, got, want)
	}
	if value, ok := src.Get([]byte(from)); ok != (m[from] != nil) || !bytes.Equal(value, m[from]) {
		t.Fatalf("Get(%q) returns %d bytes and %v, want %d bytes", from, len(value), ok, len(m[from]))
	}
}

// walk makes random changes to a database and its model. Keys that begin with "s" lie in spaces.
type walk struct {
	*testing.T
	rng   *rand.Rand
	db    *DB
	rows  model
	space int // lower ones have been discarded
}

func (w *walk) key() string {
	if w.rng.IntN(3) == 0 {
		return fmt.Sprintf("s%04d/%03d", w.space, w.rng.IntN(300))
	}
	return fmt.Sprintf("%c%02d", 'a'+w.rng.IntN(2), w.rng.IntN(60))
}

func (w *walk) value() []byte {
	return bytes.Repeat([]byte{byte(w.rng.Uint32())}, []int{1, 20, 200, 2 * separatedBytesMin}[w.rng.IntN(4)])
}

func (w *walk) change() {
	key, value := w.key(), w.value()
	checkOld := func(old []byte, existed bool) {
		if want := w.rows[key]; existed != (want != nil) || !bytes.Equal(old, want) {
			w.Fatalf("the former value of %q is wrong", key)
		}
	}
	switch p := w.rng.IntN(100); {
	case p < 25:
		checkOld(w.db.Swap([]byte(key), value, nil))
	case p < 45 && w.rows[key] == nil:
		w.db.Insert([]byte(key), value)
	case p < 65:
		w.db.Set([]byte(key), value)
	case p < 80:
		checkOld(w.db.Take([]byte(key), nil))
		value = nil
	case p < 98:
		w.db.Delete([]byte(key))
		value = nil
	default: // as in a queue
		for _, other := range slices.Sorted(maps.Keys(w.rows)) {
			if other[0] == key[0] && other < key {
				w.db.Delete([]byte(other))
				delete(w.rows, other)
			}
		}
		return
	}
	w.rows[key] = value
	if value == nil {
		delete(w.rows, key)
	}
}

func (w *walk) discardSpace() {
	prefix := fmt.Sprintf("s%04d/", w.space)
	for i := range w.rng.IntN(2) * 2 * pointDeletesMax {
		w.db.Set(fmt.Appendf(nil, "%s%03d", prefix, i), []byte{1})
	}
	w.db.Discard([]byte(prefix))
	maps.DeleteFunc(w.rows, func(key string, _ []byte) bool { return strings.HasPrefix(key, prefix) })
	w.space++
}

func (w *walk) compare(src table.Source, rows model, key string) {
	w.Helper()
	to := string(table.Key(key[:len(key)-2]).PrefixEnd())
	rows.compare(w.T, src, key[:len(key)-2*w.rng.IntN(2)], to)
}

// TestDatabaseEqualsMap: no result depends on the cache or on the write-backs (D1, D2), and a checkpoint has exactly
// the rows of its moment, also after a power cut (D3).
func TestDatabaseEqualsMap(t *testing.T) {
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			fs, rng := vfs.NewCrashableMem(), rand.New(rand.NewPCG(seed, 1))
			cfg := Config{FS: fs, CacheBytes: 64 << 10, ChangedBytes: 2 << 10 << (seed % 6)}
			w := &walk{T: t, rng: rng, db: open(t, openDir(t, cfg), nil), rows: model{}}
			for range 6 {
				view, viewRows, viewKey := w.db.View(), maps.Clone(w.rows), w.key()
				pending, saved := w.db.Checkpoint(), maps.Clone(w.rows)
				for range 300 {
					w.change()
					w.db.Commit()
					if rng.IntN(10) == 0 {
						synctest.Wait()
					} else if rng.IntN(150) == 0 {
						w.discardSpace()
					}
					w.compare(w.db, w.rows, w.key())
				}
				w.compare(view, viewRows, viewKey)
				view.Close()

				checkpoint := must(pending.Wait())
				cfg.FS = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(2), RNG: rng})
				after := openDir(t, cfg)
				after.Hold(checkpoint)
				if err := after.CheckAtStart(checkpoint, true); err != nil {
					t.Fatal(err)
				}
				saved.compare(t, open(t, after, checkpoint), "a", "z")
				w.db.dir.Release(checkpoint)
			}
		})
	}
}

func numbered(i int) []byte { return fmt.Appendf(nil, "q%06d", i) }

// filled returns a checkpoint with n rows.
func filled(t *testing.T, d *Dir, n int) *Checkpoint {
	db, rng := must(Open(d, nil)), rand.NewChaCha8([32]byte{})
	defer db.Close()
	for i := range n {
		value := make([]byte, 100+i%2*separatedBytesMin)
		_, _ = rng.Read(value)
		db.Insert(numbered(i), value)
	}
	return must(db.Checkpoint().Wait())
}

func TestHeadOfAQueueCostsNoDeletedRows(t *testing.T) {
	const rows = 3000
	d := openDir(t, Config{FS: vfs.NewMem()})
	db := open(t, d, filled(t, d, rows))
	for i := range rows - 1 {
		db.Delete(numbered(i))
		m := newMerger(db.layers, &cursor{db: db, reader: db.pebble, to: []byte("r")}, db.gaps.skip([]byte("q")))
		if key, _ := m.next(); !bytes.Equal(key, numbered(i+1)) || m.deleted > gapKeysMin {
			t.Fatalf("after %d deletions a scan passes %d rows, and finds %q", i+1, m.deleted, key)
		}
		m.close()
		db.Scan([]byte("q"), []byte("r"), func(_, _ []byte) bool { return false })
	}
}

func TestShortLivedRowsStayInMemory(t *testing.T) {
	db := open(t, openDir(t, Config{FS: vfs.NewMem(), ChangedBytes: 4 << 10}), nil)
	for i := range 1000 {
		db.Insert(numbered(i), make([]byte, 100))
		db.Take(numbered(i), nil)
	}
	if s := db.Stats(); s.Reads != 0 || len(db.frozen) != 0 || db.changed.bytes != 0 {
		t.Errorf("%d reads, %d frozen layers and %d changed bytes", s.Reads, len(db.frozen), db.changed.bytes)
	}
}

func TestEmptyTableCostsOneRead(t *testing.T) {
	for name, read := range map[string]func(db *DB, key table.Key){
		"get":  func(db *DB, key table.Key) { db.Get(key) },
		"scan": func(db *DB, key table.Key) { db.Scan(key, key.PrefixEnd(), func(_, _ []byte) bool { return true }) },
	} {
		db := open(t, openDir(t, Config{FS: vfs.NewMem()}), nil)
		for _, i := range []int{5, 9, 1, 7, 3} {
			read(db, numbered(i))
		}
		if reads := db.Stats().Reads; reads != 1 {
			t.Errorf("%s: %d reads of pebble", name, reads)
		}
	}
}

func TestKeysAboveTheLastOfATableCostNoRead(t *testing.T) {
	const rows = 100
	d := openDir(t, Config{FS: vfs.NewMem()})
	db := open(t, d, filled(t, d, rows))
	db.Get(numbered(rows))
	before := db.Stats().Reads
	for i := rows; i < 2*rows; i++ {
		if _, existed := db.Swap(numbered(i), []byte("new"), nil); existed {
			t.Fatalf("the key %d exists before it is stored", i)
		}
	}
	if reads := db.Stats().Reads - before; reads != 0 {
		t.Errorf("%d reads of pebble", reads)
	}
	wantKeys := func(n int) {
		t.Helper()
		for i := range n {
			if _, ok := db.Get(numbered(i)); !ok {
				t.Fatalf("the key %d of %d is missing", i, n)
			}
		}
	}
	wantKeys(2 * rows)

	// A write-back moves the end of the table.
	d.Release(must(db.Checkpoint().Wait()))
	d.Release(must(db.Checkpoint().Wait())) // the first layer has been written by now, so Commit drops it
	db.Commit()
	wantKeys(2 * rows)
}

// flipBit damages the middle of the checkpoint's file with a suffix.
func flipBit(d *Dir, c *Checkpoint, suffix string) {
	f := c.Files[slices.IndexFunc(c.Files, func(f File) bool { return strings.HasSuffix(f.Name, suffix) })]
	must(d.cfg.FS.(*vfs.MemFS).UnsafeGetFileDataBuffer(d.path(c.Name, f.Name)))[f.Bytes/2] ^= 1
}

// TestDamagedBlockNeverReadsAsMissing checks D7 for each way to read.
func TestDamagedBlockNeverReadsAsMissing(t *testing.T) {
	const rows = 2000
	scan := func(src table.Source) { src.Scan(nil, nil, func(_, _ []byte) bool { return true }) }
	get := func(src table.Source) {
		for i := range rows {
			if value, _ := src.Get(numbered(i)); len(value) == 0 {
				t.Errorf("row %d is missing", i)
				return
			}
		}
	}
	for _, suffix := range []string{".sst", ".blob"} {
		for i, read := range []func(table.Source){scan, get, scan, get} {
			var aborted error
			d := openDir(t, Config{FS: vfs.NewMem(), Abort: func(err error) { aborted = err }})
			c := filled(t, d, rows)
			flipBit(d, c, suffix)
			db := open(t, d, c)
			view := db.View()
			func() {
				defer func() { _ = recover() }()
				read([]table.Source{db, view}[i/2])
			}()
			view.Close()
			if _, err := d.fs.Stat(d.path(fullCheckFile)); aborted == nil || err != nil {
				t.Errorf(
					"read %d of a damaged %s file: aborted with %v; the next start checks all files: %v",
					i,
					suffix,
					aborted,
					err == nil,
				)
			}
			if inUse, err := db.CheckFiles(Unpaced); !inUse || err == nil {
				t.Errorf("the check of a damaged %s file returns %v, %v", suffix, inUse, err)
			}
		}
	}
}

func TestFailedWriteStopsTheDatabaseAndLosesNothing(t *testing.T) {
	t.Run("small batches", func(t *testing.T) { testFailedWrite(t, 1000, 100) })
	t.Run("batches above a memtable", func(t *testing.T) { testFailedWrite(t, 10, 1<<20) })
}

func testFailedWrite(t *testing.T, values, valueBytes int) {
	var full atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind == errorfs.OpCreate {
			return syscall.ENOSPC
		}
		return nil
	}))
	failed := make(chan error, 100)
	d := openDir(t, Config{FS: fs, ChangedBytes: 4 << 10, OnFailure: func(err error) { failed <- err }})
	c := filled(t, d, 10)
	db, rows := open(t, d, c), model{}
	full.Store(true)
	for i := range values { // no change waits for ever
		key := fmt.Sprint("k", i)
		rows[key] = make([]byte, valueBytes)
		db.Set([]byte(key), rows[key])
	}
	if _, err := db.Checkpoint().Wait(); err == nil || !errors.Is(<-failed, syscall.ENOSPC) {
		t.Errorf("the checkpoint returns %v, or the failure has another cause", err)
	}
	rows.compare(t, db, "k", "l")
	if err := d.CheckAtStart(c, true); err != nil {
		t.Error(err)
	}
}

func TestTransfer(t *testing.T) {
	from, to := openDir(t, Config{FS: vfs.NewMem()}), openDir(t, Config{FS: vfs.NewMem()})
	c := filled(t, from, 500)
	stream := must(io.ReadAll(from.NewSender(c)))
	receive := func(stream []byte) (*Checkpoint, error) {
		r := must(to.NewReceiver(c))
		_, err := r.Write(bytes.Clone(stream)) // under the race detector, a MemFS changes what it is given
		var got *Checkpoint
		if err == nil {
			got, err = r.Finish()
		}
		if err != nil {
			r.Close()
		}
		return got, err
	}
	flipped := bytes.Clone(stream)
	flipped[len(flipped)/2] ^= 1
	for name, bad := range map[string][]byte{"flipped": flipped, "cut": stream[:len(stream)-1], "longer": append(bytes.Clone(stream), 0)} {
		if _, err := receive(bad); err == nil || len(must(to.fs.List("state"))) > 0 {
			t.Errorf("%s: the error is %v, or files are left", name, err)
		}
	}
	if _, ok := open(t, to, must(receive(stream))).Get(numbered(499)); !ok || int64(len(stream)) != c.Bytes() {
		t.Errorf("the last row has arrived: %v; %d of %d bytes", ok, len(stream), c.Bytes())
	}
	flipBit(from, c, ".blob")
	if sent, err := io.ReadAll(from.NewSender(c)); !errors.As(err, new(*FileError)) || len(sent) == len(stream) {
		t.Errorf("a damaged checkpoint is sent with %d of %d bytes, and the error %v", len(sent), len(stream), err)
	}
	if _, err := to.NewReceiver(&Checkpoint{Files: []File{{Name: "../other"}}}); err == nil {
		t.Error("a file outside the checkpoint is accepted")
	}
}
