package server

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// backupPartBytes is what one call brings of a backup.
	backupPartBytes = 1 << 20
	// backupsMax bounds the backups that a node makes at once, and backupIdle how
	// long one waits for its next part to be asked for.
	backupsMax = 2
	backupIdle = time.Minute
	// backupLeaves is the least that a backup leaves free on the disk, which has the log,
	// too. That is looked at after each backupStep bytes.
	backupLeaves = 128 << 20
	backupStep   = 8 << 20
)

// backups are those that operators are fetching from this node. Each is a file
// without a name, so that nothing is left of it when the process ends.
type backups struct {
	n    *Node
	mu   sync.Mutex
	last uint64
	held map[uint64]*backup // nil: it is being written
}

type backup struct {
	file  *os.File
	timer env.Timer
}

// open makes a backup of the state as it is now, with all in it that was
// acknowledged before.
func (b *backups) open(ctx context.Context, _ struct{}) (ref admin.BackupRef, err error) {
	if err := b.n.current(ctx); err != nil {
		return ref, err
	}
	id, ok := b.begin()
	if !ok {
		return ref, wire.Errorf(wire.Code_OVERLOADED, "%d backups are being fetched from this node: try again in a minute, or ask another", backupsMax)
	}
	f, size, err := b.write(ctx)
	if err != nil {
		b.drop(id)
		return ref, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held[id] = &backup{f, b.expire(id)}
	return admin.BackupRef{ID: id, Size: size}, nil
}

// begin takes a place for another backup, unless all are taken.
func (b *backups) begin() (id uint64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.held) >= backupsMax {
		return 0, false
	}
	if b.held == nil {
		b.held = map[uint64]*backup{}
	}
	b.last++
	b.held[b.last] = nil
	return b.last, true
}

// write returns the whole backup.
func (b *backups) write(ctx context.Context) (f *os.File, size int64, err error) {
	f, err = os.CreateTemp(b.n.cfg.Data, "backup-*")
	if err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "no room for a backup: %v", err)
	}
	_ = os.Remove(f.Name())
	err = b.n.cluster.FSM().Backup(&backupWriter{ctx: ctx, file: f, free: func() (uint64, error) { return raftlog.Free(b.n.cfg.Data) }})
	if err == nil {
		size, err = f.Seek(0, io.SeekEnd)
	}
	if err != nil {
		_ = f.Close()
		if !errors.Is(err, errNoRoom) {
			err = wire.Errorf(wire.Code_INTERNAL, "the backup cannot be written: %v", err)
		}
		return nil, 0, err
	}
	return f, size, nil
}

// errNoRoom has the caller ask another node.
var errNoRoom = wire.Errorf(wire.Code_UNAVAILABLE, "a backup would fill the disk that has the node's log: make room there")

// backupWriter takes nothing more once its caller has gone, or once the disk gets full: a node
// stops when its log cannot grow. The backup leaves at least as much room as it takes, because
// the node's next snapshot is as large.
type backupWriter struct {
	ctx    context.Context
	file   io.Writer
	free   func() (uint64, error)
	size   uint64
	looked uint64 // the size at which the disk was looked at last
}

func (w *backupWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.size-w.looked >= backupStep {
		w.looked = w.size
		free, err := w.free()
		if err == nil && free < max(w.size, backupLeaves) {
			err = errNoRoom
		}
		if err != nil {
			return 0, err
		}
	}
	n, err := w.file.Write(p)
	w.size += uint64(n)
	return n, err
}

func (b *backups) expire(id uint64) env.Timer {
	return b.n.cfg.Clock.AfterFunc(backupIdle, func() { b.drop(id) })
}

func (b *backups) drop(id uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if open := b.held[id]; open != nil {
		open.timer.Stop()
		_ = open.file.Close()
	}
	delete(b.held, id)
}

// close drops all, when the node stops.
func (b *backups) close() {
	b.mu.Lock()
	ids := make([]uint64, 0, len(b.held))
	for id := range b.held {
		ids = append(ids, id)
	}
	b.mu.Unlock()
	for _, id := range ids {
		b.drop(id)
	}
}

// part returns some bytes of a backup; none at its end, where it is dropped.
func (b *backups) part(_ context.Context, body []byte) ([]byte, error) {
	var req admin.BackupPart
	if err := json.Unmarshal(body, &req); err != nil || req.Offset < 0 {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the request cannot be read")
	}
	b.mu.Lock()
	open := b.held[req.ID]
	if open == nil {
		b.mu.Unlock()
		return nil, wire.Errorf(wire.Code_UNKNOWN_REQUEST, "there is no such backup here, or it was abandoned for too long: start a new one")
	}
	open.timer.Stop()
	open.timer = b.expire(req.ID)
	buf := make([]byte, backupPartBytes)
	got, err := open.file.ReadAt(buf, req.Offset)
	b.mu.Unlock()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, wire.Errorf(wire.Code_INTERNAL, "the backup cannot be read: %v", err)
	}
	if got == 0 {
		b.drop(req.ID)
	}
	return buf[:got], nil
}

// newRoot makes the keys of a new cluster; see cluster.Keys.
func newRoot(id interface {
	NewRoot(clusterID []byte, generation uint64, rand io.Reader) ([]byte, error)
}) func([]byte, uint64) ([]byte, error) {
	return func(clusterID []byte, generation uint64) ([]byte, error) {
		return id.NewRoot(clusterID, generation, rand.Reader)
	}
}
