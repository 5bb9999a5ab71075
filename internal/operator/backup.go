package operator

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store"
)

const (
	// backupsMax bounds the backups that a node serves at once. Each is a copy of the whole state.
	backupsMax = 2
	// backupFreeMin is the least free space that a backup leaves on the disk, which also holds the
	// log. The free space is checked after every backupStep bytes.
	backupFreeMin = 128 << 20
	backupStep    = 8 << 20
)

// serveBackup sends a backup with all writes that were acknowledged before the request.
func (o *Operator) serveBackup(w http.ResponseWriter, r *http.Request) error {
	var req backupRequest
	if err := readRequest(w, r, &req); err != nil {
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
	if o.cells.enabled() {
		return cellBackups{o}.serve(w, r, req)
	}
	if _, err := o.cells.findID(namedCell(r.Context())); err != nil {
		return err
	}
	f, info, err := o.SpoolBackup(r.Context())
	if err != nil {
		return err
	}
	defer f.Close()
	sendBackup(w, io.NewSectionReader(f, 0, info.Bytes))
	return nil
}

func sendBackup(w http.ResponseWriter, data *io.SectionReader) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(data.Size(), 10))
	_, _ = io.Copy(w, data) // after an error the client finds the body too short
}

// SpoolBackup writes this node's state to a file, so that a slow client does not keep an old version of
// the state in memory. info has Bytes, Cell and Sum.
func (o *Operator) SpoolBackup(ctx context.Context) (f *os.File, info backup.Info, err error) {
	var recovering bool
	if o.cells.read(func(cells store.Cells) { recovering = cells.Recovering() }); recovering {
		return nil, info, wire.Errorf(wire.Code_RETRY, "the cell is recovering")
	}
	f, info.Bytes, err = o.spool(ctx, func(w io.Writer) error {
		err := o.cfg.BackupKeys.Encrypt(w, func(w io.Writer) error {
			part, err := o.cfg.State.WriteBackup(w)
			info.Cell, info.Sum = part.Cell, part.Sum
			return err
		})
		if err != nil && !errors.Is(err, errNoRoom) {
			err = wire.Errorf(wire.Code_INTERNAL, "the backup cannot be written: %v", err)
		}
		return err
	})
	return f, info, err
}

// spool returns a file with the output of write. The file is unlinked, so that a crash leaves nothing behind.
func (o *Operator) spool(ctx context.Context, write func(io.Writer) error) (f *os.File, size int64, err error) {
	f, err = os.CreateTemp(o.cfg.Data, "backup-*")
	if err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "no room for a backup: %v", err)
	}
	_ = os.Remove(f.Name())
	err = write(&backupWriter{ctx: ctx, file: f, free: func() (uint64, error) { return raftlog.FreeBytes(o.cfg.Data) }})
	if err == nil {
		size, err = f.Seek(0, io.SeekEnd)
	}
	if err != nil {
		_ = f.Close()
		return nil, 0, err
	}
	return f, size, nil
}

// mergeBackupStatus combines the nodes' views of the scheduled backups, which are in reports by
// node id. It returns the zero value if no node has a schedule.
func mergeBackupStatus(reports map[string]nodeReport, leader string) (out admin.BackupStatus) {
	var last time.Time
	var failures uint64
	var encrypted, plain bool
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		b := reports[id].Backup
		if b.Target != "" && (out.Target == "" || id == leader) {
			out = b
		}
		if b.Last.After(last) {
			last = b.Last
		}
		failures += b.Failures
		encrypted, plain = encrypted || b.Encrypted, plain || b.Target != "" && !b.Encrypted
	}
	led, responded := reports[leader]
	out.Last, out.Failures, out.Error = last, failures, led.Backup.Error
	if out.Encrypted = encrypted && !plain; encrypted && plain && out.Error == "" {
		out.Error = "only some nodes encrypt: start every node with --backup-encrypt-to"
	}
	if responded && out.Target != "" && led.Backup.Target == "" {
		out.Error = "the leader has no schedule: start every node with --backup-to"
	}
	return out
}

// errNoRoom is UNAVAILABLE, so that the client tries another node.
var errNoRoom = wire.Errorf(wire.Code_UNAVAILABLE, "a backup would fill the disk that has the node's log: make room there")

// backupWriter fails once ctx has ended or the disk is nearly full, because a node stops when
// its log cannot grow. It leaves at least as much space free as it has written, because the
// node's next snapshot is as large as the backup.
type backupWriter struct {
	ctx     context.Context
	file    io.Writer
	free    func() (uint64, error)
	size    uint64
	checked uint64 // size at the last check of the free space
}

func (w *backupWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.size-w.checked >= backupStep {
		w.checked = w.size
		free, err := w.free()
		if err == nil && free < max(w.size, backupFreeMin) {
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
