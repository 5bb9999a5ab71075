package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/damage"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// The nemesis's hand on a node's disk and clock.

// SetFaults sends faults to the node's control socket.
func (c *cluster) SetFaults(ctx context.Context, i int, f control.Faults) error {
	if f.Full || f.SyncFails || f.Stalled || f.NoMemory || f.CrashAfterWrites > 0 {
		c.expect(i)
	}
	return c.control[i].Set(ctx, f)
}

// Settle waits until node i is well or has ended; then it is started.
func (c *cluster) Settle(ctx context.Context, i int) error {
	return proc.Poll(ctx, 200*time.Millisecond, func() error {
		if p := c.proc(i); p.Ended() {
			return c.Start(i)
		}
		p, err := c.control[i].Process(ctx)
		if err != nil {
			return err
		}
		if slices.Contains(p.Troubles, "disk_stalled") || slices.Contains(p.Troubles, "stopped") {
			return fmt.Errorf("it is in trouble: %v", p.Troubles)
		}
		c.forgive(i)
		return nil
	})
}

// Whole is nil while every node votes and answers.
func (c *cluster) Whole(ctx context.Context) error { return c.healthy(ctx) }

// Wipe removes node i's data.
func (c *cluster) Wipe(i int) error {
	if p := c.proc(i); p != nil && !p.Ended() {
		return errors.New("the node runs")
	}
	return os.RemoveAll(c.data(i))
}

// Damage flips a bit or cuts a file. In the log it damages only what was synced
// before the last append: after a crash, a damaged last append looks like one
// that the crash cut, and is outside the promise.
func (c *cluster) Damage(i int, kind nemesis.Kind, pick uint64) (what string, sure bool, err error) {
	rng := rand.New(rand.NewPCG(pick, 1))
	snapshot, snapErr := newestSnapshot(c.data(i))
	segment, synced, logErr := lastSegment(c.data(i))
	switch kind {
	case nemesis.LoseFile:
		return loseFile(c.data(i), rng)
	case nemesis.FlipSnap:
		if snapErr != nil {
			return "", false, snapErr
		}
		return flip(snapshot, 0, fileSize(snapshot), rng)
	case nemesis.FlipLog:
		if logErr != nil {
			return "", false, logErr
		}
		return flip(segment, walHeader, synced, rng)
	}
	files := []string{filepath.Join(c.data(i), "wal", walMeta), filepath.Join(c.data(i), "wal", "vote.db")}
	if snapErr == nil {
		files = append(files, snapshot)
	}
	if logErr == nil {
		files = append(files, segment)
	}
	return cut(files[rng.IntN(len(files))], rng)
}

// newestSnapshot is the file with the state of the newest snapshot.
func newestSnapshot(dir string) (string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "snapshots", "*-*-*", "state.bin"))
	files = slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(filepath.Dir(f), ".tmp") })
	if err != nil || len(files) == 0 {
		return "", errors.Join(err, errors.New("it has no snapshot yet"))
	}
	return slices.MaxFunc(files, func(a, b string) int { return slices.Compare(numbers(a), numbers(b)) }), nil
}

// numbers are term, index and time in a snapshot's name.
func numbers(file string) []uint64 {
	out := make([]uint64, 3)
	_, _ = fmt.Sscanf(filepath.Base(filepath.Dir(file)), "%d-%d-%d", &out[0], &out[1], &out[2])
	return out
}

// A segment of the log is a header and frames: type, three zeros, and in four
// bytes the length of what follows, up to a multiple of eight.
const (
	walHeader = 32
	walFrame  = 8
	walCommit = 3
	walMeta   = "wal-meta.db"
)

// lastSegment is the file that the log is appended to, and where its last whole
// append begins.
func lastSegment(dir string) (path string, last int64, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
	if err != nil || len(files) == 0 {
		return "", 0, errors.Join(err, errors.New("it has no log"))
	}
	path = slices.Max(files)
	data, err := os.ReadFile(path)
	if err != nil {
		return "", 0, err
	}
	begin := int64(walHeader)
	for at := begin; at+walFrame <= int64(len(data)) && data[at] != 0; {
		n := int64(binary.LittleEndian.Uint32(data[at+4:]))
		commit := data[at] == walCommit
		at += walFrame
		if commit {
			last, begin = begin, at
			continue
		}
		at += (n + walFrame - 1) / walFrame * walFrame
	}
	if last <= walHeader {
		return "", 0, errors.New("its log's last file has no two appends yet")
	}
	return path, last, nil
}

func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

func flip(path string, from, to int64, rng *rand.Rand) (string, bool, error) {
	if to <= from {
		return "", false, errors.New("there is nothing to flip")
	}
	at, bit := from+rng.Int64N(to-from), rng.IntN(8)
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return "", false, err
	}
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	if err == nil {
		b[0] ^= 1 << bit
		_, err = f.WriteAt(b[:], at)
	}
	return fmt.Sprintf("bit %d of byte %d of %s", bit, at, filepath.Base(path)), true, errors.Join(err, f.Close())
}

// cut leaves at least a byte: an empty file is what a crash leaves of a new
// one. The bbolt files of metadata and vote may end in unused pages, whose loss is harmless.
func cut(path string, rng *rand.Rand) (string, bool, error) {
	size := fileSize(path)
	if size < 2 {
		return "", false, fmt.Errorf("%s is not there", path)
	}
	to := 1 + rng.Int64N(size-1)
	return fmt.Sprintf("%s of %d bytes is cut to %d", filepath.Base(path), size, to), filepath.Ext(path) != ".db", os.Truncate(path, to)
}

// loseFile damages a file whose loss the node must notice, whenever it has crashed.
func loseFile(dir string, rng *rand.Rand) (string, bool, error) {
	file := damage.Files[0] // the newest segment, which holds the last writes
	if rng.IntN(2) == 0 {
		file = damage.Files[rng.IntN(len(damage.Files))]
	}
	ways := slices.DeleteFunc(slices.Clone(damage.Ways), func(w damage.Way) bool { return w.InPlace })
	way := ways[rng.IntN(len(ways))]
	path, err := file.Find(dir)
	if err != nil {
		return "", false, err
	}
	_, _, hasNoAppends := lastSegment(dir)
	return file.Name + ", " + way.Name, file == damage.Files[0] && hasNoAppends == nil, way.Apply(path)
}

// CheckReplaced implements nemesis.World. It deletes the files that were set aside, as an operator would.
func (c *cluster) CheckReplaced(i int) {
	aside := datadir.SetAsideDirs(c.data(i))
	if len(aside) == 0 {
		c.complain("corruption", mesh.Node(i)+" serves on damaged files")
	}
	for _, dir := range aside {
		_ = os.RemoveAll(dir) // otherwise the next damage would pass this check
	}
}
