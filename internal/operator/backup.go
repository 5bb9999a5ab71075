package operator

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"

	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// backupsMax bounds the backups that a node serves at once. Each is a copy of the whole state.
	backupsMax = 2
	// backupLeaves is the least that a backup leaves free on the disk, which has the log,
	// too. That is looked at after each backupStep bytes.
	backupLeaves = 128 << 20
	backupStep   = 8 << 20
)

// serveBackup sends a backup with all writes that were acknowledged before the request.
func (o *Operator) serveBackup(w http.ResponseWriter, r *http.Request) error {
	if err := peer.ReadJSON(w, r, &struct{}{}); err != nil {
		return err
	}
	if err := o.cfg.Local.Ready(); err != nil {
		return err
	}
	if err := o.cfg.CatchUp(r.Context()); err != nil {
		return err
	}
	select {
	case o.backups <- struct{}{}:
		defer func() { <-o.backups }()
	default:
		return wire.Errorf(wire.Code_OVERLOADED, "%d backups are being fetched from this node: try again in a minute, or use another node", backupsMax)
	}
	f, size, err := o.writeBackup(r.Context())
	if err != nil {
		return err
	}
	defer f.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	_, _ = io.Copy(w, io.NewSectionReader(f, 0, size)) // after an error the client finds the body too short
	return nil
}

// writeBackup writes a backup to a file, so that a slow client does not keep an old version of
// the state in memory. The file is unlinked, so that a crash leaves nothing behind.
func (o *Operator) writeBackup(ctx context.Context) (f *os.File, size int64, err error) {
	f, err = os.CreateTemp(o.cfg.Data, "backup-*")
	if err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "no room for a backup: %v", err)
	}
	_ = os.Remove(f.Name())
	err = o.cfg.State.Backup(&backupWriter{ctx: ctx, file: f, free: func() (uint64, error) { return raftlog.Free(o.cfg.Data) }})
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
