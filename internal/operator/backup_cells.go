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
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store"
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

// cellBackups collects the snapshots of cells on this node's disk. It cannot pass them on as they arrive, because all
// are taken at once, and a node does not wait for a slow reader.
type cellBackups struct{ o *Operator }

// serve responds with the snapshot of the cell that the path names, or else with an archive of all cells.
func (c cellBackups) serve(w http.ResponseWriter, r *http.Request, req backupRequest) error {
	ctx, name := r.Context(), namedCell(r.Context())
	if name == "" {
		files, err := c.fetchAll(ctx)
		if err == nil {
			sendFiles(w, files, true)
		}
		return err
	}
	cell, err := c.o.cells.findID(name)
	if err != nil {
		return err
	}
	if req.Part && cell != c.o.cells.id() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node does not serve cell %s", name)
	}
	f, err := c.fetch(ctx, cell)
	if err == nil {
		sendFiles(w, []cellFile{f}, req.Part)
	}
	return err
}

// sendFiles sends an archive, or the only file as it is, and closes the files.
func sendFiles(w http.ResponseWriter, files []cellFile, archive bool) {
	defer closeFiles(files)
	open := func(info backup.Info) (io.ReadCloser, error) {
		f := files[slices.IndexFunc(files, func(f cellFile) bool { return f.info == info })]
		return io.NopCloser(io.NewSectionReader(f.file, f.offset, info.Bytes)), nil
	}
	if !archive {
		sendBackup(w, io.NewSectionReader(files[0].file, files[0].offset, files[0].info.Bytes))
		return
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
			if r.resp.info.Time = at; r.err != nil {
				err = wire.Errorf(wire.Code_RETRY, "no backup of cell %s: %s; with --cell, the other cells can be saved one by one", r.cell.GetName(), wire.AsError(r.err).Message)
			}
			files = append(files, r.resp)
		}
		if err == nil && setOf(files).IsComplete() {
			return files, nil
		}
		if closeFiles(files); err != nil {
			return nil, err
		}
	}
	return nil, wire.Errorf(wire.Code_RETRY, "slots keep moving between the snapshots of the cells: retry, or run `baton cells pause` first")
}

// fetch returns a snapshot of a cell with all writes that were acknowledged before the call.
func (c cellBackups) fetch(ctx context.Context, cell uint32) (f cellFile, err error) {
	cfg := &c.o.cfg
	if cell == c.o.cells.id() {
		if err = cfg.CatchUp(ctx); err == nil {
			var index uint64
			cfg.State.View(func(st *store.Reader) { index = st.Index() })
			f.file, f.info, err = c.o.SpoolBackup(ctx)
			f.info.Time, f.info.ClusterID, f.info.Index = cfg.Clock.Wall(), hex.EncodeToString(cfg.ClusterID()), index
		}
		return f, err
	}
	addr, _, err := c.o.cfg.Cells.Health().FindNode(ctx, cell)
	if err != nil {
		return f, err
	}
	body, _ := json.Marshal(backupRequest{Part: true})
	file, size, err := c.o.spool(ctx, func(w io.Writer) error {
		return cfg.HTTP.Post(ctx, addr, admin.CellPathPrefix+cfg.Cells.Name(cell)+admin.MethodBackup.Path, body, w)
	})
	if err != nil {
		return f, err
	}
	f.info, f.offset, err = backup.FirstInArchive(io.NewSectionReader(file, 0, size))
	f.file = file
	if err == nil && len(cfg.BackupKeys) > 0 && !backup.IsEncrypted(bufio.NewReader(io.NewSectionReader(file, f.offset, f.info.Bytes))) {
		err = wire.Errorf(wire.Code_BAD_REQUEST, "the node at %s does not encrypt its backups: start every node with --backup-encrypt-to", addr)
	}
	if err != nil {
		_ = file.Close()
	}
	return f, err
}
