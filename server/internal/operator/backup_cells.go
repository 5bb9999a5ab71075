package operator

import (
	"bufio"
	"context"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// setAttemptsMax bounds the attempts to get snapshots of all cells between which no slot has moved.
const setAttemptsMax = 5

// backupRequest is the body of admin.MethodBackup.
type backupRequest struct {
	// Part is set by the node that collects a backup from other cells. The response is an archive with the file of
	// the receiver's cell, whose name has its checksum.
	Part bool `json:"part,omitempty"`
}

// cellFile is the snapshot of a cell in an unlinked file.
type cellFile struct {
	info   backup.Info
	file   *os.File
	offset int64
}

// cellBackups serves the backups of a cluster with several cells. It collects the snapshots for an archive on this
// node's disk, because they are taken at once, and an archive has the size of a file before its content.
type cellBackups struct{ o *Operator }

// serve responds with the snapshot of the cell that the path names, or else with an archive of all cells.
func (c cellBackups) serve(w http.ResponseWriter, r *http.Request, req backupRequest) error {
	ctx, name := r.Context(), namedCell(r.Context())
	if name == "" {
		files, err := c.fetchAll(ctx)
		if err == nil {
			sendArchive(w, files)
		}
		return err
	}
	cell, err := c.o.cells.findID(name)
	if err != nil {
		return err
	}
	switch own := cell == c.o.cells.id(); {
	case req.Part && !own:
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node does not serve cell %s", name)
	case !own:
		return c.relay(ctx, w, cell)
	case !req.Part:
		return c.o.streamOwnBackup(w)
	}
	f, err := c.fetchOwn(ctx)
	if err == nil {
		sendArchive(w, []cellFile{f})
	}
	return err
}

// relay passes the snapshot of another cell on as it arrives.
func (c cellBackups) relay(ctx context.Context, w http.ResponseWriter, cell uint32) error {
	addr, _, err := c.o.cfg.Cells.Health().FindNode(ctx, cell)
	if err != nil {
		return err
	}
	response := readOutput(func(w *io.PipeWriter) error { return c.request(ctx, addr, cell, backupRequest{}, w) })
	defer response.Close()
	content := bufio.NewReader(response)
	if _, err := content.Peek(1); err != nil {
		return err
	}
	if err := c.checkEncrypted(content, addr); err != nil {
		return err
	}
	return streamBackup(w, content)
}

// request copies the backup of a cell from the node at addr to w.
func (c cellBackups) request(ctx context.Context, addr string, cell uint32, req backupRequest, w io.Writer) error {
	body, _ := json.Marshal(req) // it always encodes
	return c.o.cfg.HTTP.Post(ctx, addr, admin.CellPathPrefix+c.o.cfg.Cells.Name(cell)+admin.MethodBackup.Path, body, w)
}

// checkEncrypted fails if this node encrypts backups, and the node at addr has sent a plain one.
func (c cellBackups) checkEncrypted(content *bufio.Reader, addr string) error {
	keys, err := backupPolicy{&c.o.cfg}.keys()
	if len(keys) > 0 && !backup.IsEncrypted(content) {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the node at %s does not encrypt its backups: its cell lacks the backup policy so far, or the setting backup-encrypt-to has no key",
			addr,
		)
	}
	return err
}

// sendArchive sends the files as an archive, and closes them.
func sendArchive(w http.ResponseWriter, files []cellFile) {
	defer closeFiles(files)
	open := func(info backup.Info) (io.ReadCloser, error) {
		f := files[slices.IndexFunc(files, func(f cellFile) bool { return f.info == info })]
		return io.NopCloser(io.NewSectionReader(f.file, f.offset, info.Bytes)), nil
	}
	w.Header().Set("Content-Type", "application/x-tar")
	_ = backup.WriteArchive(w, setOf(files), open) // after an error the client finds the archive incomplete
}

func setOf(files []cellFile) (set backup.Set) {
	for _, f := range files {
		set = append(set, f.info)
	}
	return set
}

func closeFiles(files []cellFile) {
	for _, f := range files {
		_ = f.file.Close() // the file may be nil
	}
}

// fetchAll returns a complete set.
func (c cellBackups) fetchAll(ctx context.Context) ([]cellFile, error) {
	for range setAttemptsMax {
		var files []cellFile
		var err error
		at := c.o.cfg.Clock.Wall().UTC().Truncate(time.Second)
		for _, r := range forEachCell(c.o.cells.members(), func(cell uint32) (cellFile, error) { return c.fetch(ctx, cell) }) {
			r.resp.info.Time = at
			if r.err != nil {
				err = wire.Errorf(
					wire.Code_RETRY,
					"no backup of cell %s: %s; with --cell, the cells can be saved one by one, which needs no room on the nodes",
					r.cell.GetName(),
					wire.AsError(r.err).Message,
				)
			}
			files = append(files, r.resp)
		}
		if err == nil && setOf(files).IsComplete() {
			return files, nil
		}
		closeFiles(files)
		if err != nil {
			return nil, err
		}
	}
	return nil, wire.Errorf(
		wire.Code_RETRY,
		"slots keep moving between the snapshots of the cells: retry, or run `baton cells pause` first",
	)
}

// fetch returns a snapshot of a cell with all writes that were acknowledged before the call.
func (c cellBackups) fetch(ctx context.Context, cell uint32) (f cellFile, err error) {
	if cell == c.o.cells.id() {
		return c.fetchOwn(ctx)
	}
	addr, _, err := c.o.cfg.Cells.Health().FindNode(ctx, cell)
	if err != nil {
		return f, err
	}
	file, size, err := c.spool(func(w io.Writer) error { return c.request(ctx, addr, cell, backupRequest{Part: true}, w) })
	if err != nil {
		return f, err
	}
	f.info, f.offset, err = backup.FirstInArchive(io.NewSectionReader(file, 0, size))
	f.file = file
	if err == nil {
		err = c.checkEncrypted(bufio.NewReader(io.NewSectionReader(file, f.offset, f.info.Bytes)), addr)
	}
	if err != nil {
		_ = file.Close()
	}
	return f, err
}

// fetchOwn is fetch for this node's cell.
func (c cellBackups) fetchOwn(ctx context.Context) (f cellFile, err error) {
	cfg := &c.o.cfg
	if err := cfg.CatchUp(ctx); err != nil {
		return f, err
	}
	var index uint64
	cfg.State.View(func(st *state.Reader) { index = st.Index() })
	content, info, err := c.o.OpenBackup()
	if err != nil {
		return f, err
	}
	defer content.Close()
	defer context.AfterFunc(ctx, func() { _ = content.Close() })()
	f.info = backup.Info{
		Time:      cfg.Clock.Wall(),
		ClusterID: hex.EncodeToString(cfg.ClusterID()),
		Index:     index,
		Cell:      info.Cell,
		Sum:       info.Sum,
	}
	f.file, f.info.Bytes, err = c.spool(func(w io.Writer) error {
		_, err := io.Copy(w, content)
		return err
	})
	return f, err
}

// spool returns a file with the output of write. The file is unlinked, so that a crash leaves nothing behind.
func (c cellBackups) spool(write func(io.Writer) error) (f *os.File, size int64, err error) {
	cfg := &c.o.cfg
	f, err = os.CreateTemp(cfg.Data, "backup-*")
	if err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "no room for a backup: %v", err)
	}
	_ = os.Remove(f.Name())
	err = write(cfg.KeepReserve(f, cfg.Data))
	if err == nil {
		size, err = f.Seek(0, io.SeekEnd)
	}
	if err != nil {
		_ = f.Close()
		return nil, 0, err
	}
	return f, size, nil
}
