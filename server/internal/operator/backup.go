package operator

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// backupsMax bounds the backups that a node serves at once. Each keeps a version of the whole state.
const backupsMax = 2

const (
	// A backup may delay an erasure by the part erasureDelayDivisor of the limit erase-within, but at least by erasureDelayMin.
	erasureDelayDivisor = 4
	erasureDelayMin     = time.Minute
	// lowDiskDelayMax is how long a backup may keep deleted data on a low disk, if that is the part deletedDivisor of its data.
	lowDiskDelayMax = time.Minute
	deletedDivisor  = 10
	// yieldCheckEvery is how often a backup checks whether it delays anything.
	yieldCheckEvery = 5 * time.Second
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
		return wire.Errorf(
			wire.Code_OVERLOADED,
			"%d backups are being fetched from this node: try again in a minute, or use another node",
			backupsMax,
		)
	}
	if o.cells.enabled() {
		return cellBackups{o}.serve(w, r, req)
	}
	if _, err := o.cells.findID(namedCell(r.Context())); err != nil {
		return err
	}
	return o.streamOwnBackup(w)
}

func (o *Operator) streamOwnBackup(w http.ResponseWriter) error {
	content, _, err := o.OpenBackup()
	if err != nil {
		return err
	}
	defer content.Close()
	return streamBackup(w, content)
}

// streamBackup sends a backup whose size is not known in advance.
func streamBackup(w http.ResponseWriter, content io.Reader) error {
	w.Header().Set("Content-Type", "application/octet-stream")
	sent, err := io.Copy(w, content)
	if err != nil && sent > 0 {
		return abortedResponse{err}
	}
	return err
}

// OpenBackup returns the present state of this node as a backup, which is encoded while it is read, and so needs no
// file. The node keeps that version of the state until the caller closes content, or an erasure or a low disk cannot wait any longer.
// info has Index, Cell and Sum.
func (o *Operator) OpenBackup() (content io.ReadCloser, info backup.Info, err error) {
	return o.OpenPacedBackup(func(w io.Writer) io.Writer { return w })
}

// OpenPacedBackup is OpenBackup, but the plain content passes through the writer that pace returns.
func (o *Operator) OpenPacedBackup(pace func(io.Writer) io.Writer) (content io.ReadCloser, info backup.Info, err error) {
	var recovering bool
	o.cells.read(func(cells state.Cells) { recovering = cells.Recovering() })
	if recovering {
		return nil, info, wire.Errorf(wire.Code_RETRY, "the cell is recovering")
	}
	state := o.cfg.State.OpenBackup()
	keys, err := backupPolicy{&o.cfg}.keys() // after the state, so that they are at least as new
	if err != nil {
		state.Close()
		return nil, info, err
	}
	content = readOutput(func(w *io.PipeWriter) error {
		defer state.Close()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		go func() {
			if err := o.awaitReasonToYield(ctx); err != nil {
				o.cfg.Log.Warn("a backup was ended", "err", err)
				w.CloseWithError(err)
			}
		}()
		if err := keys.Encrypt(w, func(plain io.Writer) error { return state.Write(pace(plain)) }); err != nil {
			return wire.Errorf(wire.Code_INTERNAL, "the backup cannot be written: %v", err)
		}
		return nil
	})
	return content, backup.Info{Index: state.Index, Cell: state.Part.Cell, Sum: state.Part.Sum}, nil
}

// awaitReasonToYield returns an error once the deleted data that a backup keeps has delayed an erasure (P10), or the recovery
// of a low disk, for too long. It returns nil when ctx ends.
func (o *Operator) awaitReasonToYield(ctx context.Context) error {
	var erasureDelay, lowDiskDelay, erasureDelayMax time.Duration
	var kept, left uint64
	o.cfg.State.View(func(st *state.Reader) { kept, _ = st.DiskBudget() })
	for env.Sleep(ctx, o.cfg.Clock, yieldCheckEvery) == nil {
		o.cfg.State.View(func(st *state.Reader) {
			erasureDelayMax = max(st.EraseWithin()/erasureDelayDivisor, erasureDelayMin)
			left, _ = st.DiskBudget()
		})
		storage := o.cfg.Local.Status().Storage
		if storage.Erasure.Erased < storage.Erasure.SweptIndex {
			erasureDelay += yieldCheckEvery
		}
		if storage.DiskLow && left < kept-kept/deletedDivisor {
			lowDiskDelay += yieldCheckEvery
		}
		switch {
		case erasureDelay > erasureDelayMax:
			return wire.Errorf(
				wire.Code_DEADLINE_EXCEEDED,
				"the backup has delayed the erasure of deleted data for %v: use a faster target, or raise the limit erase-within",
				erasureDelayMax,
			)
		case lowDiskDelay > lowDiskDelayMax:
			return wire.Errorf(
				wire.Code_DEADLINE_EXCEEDED,
				"the backup has kept deleted data on a low disk for %v: take it again",
				lowDiskDelayMax,
			)
		}
	}
	return nil
}

// readOutput runs write in a goroutine, and returns a reader of its output and its error.
func readOutput(write func(*io.PipeWriter) error) io.ReadCloser {
	r, w := io.Pipe()
	out := outputReader{r, make(chan struct{})}
	go func() {
		defer close(out.done)
		w.CloseWithError(write(w))
	}()
	return out
}

type outputReader struct {
	*io.PipeReader
	done chan struct{}
}

// Close makes the writes fail, and waits for the goroutine.
func (r outputReader) Close() error {
	err := r.PipeReader.Close()
	<-r.done
	return err
}
