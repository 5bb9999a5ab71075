package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/server/resources"
)

// savedJSON is the output of "snapshot save". SnapshotInfo is nil if the nodes have encrypted the backup.
type savedJSON struct {
	*recovery.SnapshotInfo
	Bytes     int64 `json:"bytes"`
	Encrypted bool  `json:"encrypted"`
}

// download fetches a backup from a cluster.
type download struct {
	admin *admin.Client
	keys  backup.PublicKeys // to which the command encrypts
	// data is the data directory of this machine's node, whose disk must keep its reserve. It may be empty.
	data string
	// silence is how long the cluster may send nothing.
	silence time.Duration
}

// receive writes the cluster's backup to w, for as long as its bytes arrive.
func (d download) receive(ctx context.Context, w io.Writer) (int64, error) {
	ctx, stop := transfer.Watch(ctx, d.silence)
	defer stop(nil)
	n, err := d.admin.SaveSnapshot(ctx, io.MultiWriter(w, transfer.ProgressWriter(ctx)))
	if err != nil && errors.Is(context.Cause(ctx), transfer.ErrStalled) {
		return n, &baton.Error{Code: baton.CodeDeadlineExceeded, Message: fmt.Sprintf("no data has arrived for %v: %v", d.silence, err)}
	}
	return n, err
}

// guard returns the writer for the file f.
func (d download) guard(f *os.File) io.Writer {
	return localWriter{resources.KeepReserve(f, filepath.Dir(f.Name()), d.data)}
}

// localWriter marks the refusals of a writer as failures of this machine.
type localWriter struct{ w io.Writer }

func (w localWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	if refusal, ok := errors.AsType[*baton.Error](err); ok { // its code would make the client try the next node
		err = localError{errors.New(refusal.Message)}
	}
	return n, err
}

// writeTo writes a verified backup to the empty file f.
func (d download) writeTo(ctx context.Context, f *os.File) (saved savedJSON, err error) {
	if len(d.keys) > 0 {
		return d.encryptTo(ctx, f)
	}
	if saved.Bytes, err = d.receive(ctx, d.guard(f)); err != nil {
		return saved, err
	}
	content := readUntilInterrupted(ctx, io.NewSectionReader(f, 0, saved.Bytes))
	defer content.Close()
	info, err := recovery.InspectSnapshot(content)
	if ctx.Err() != nil {
		return saved, ctx.Err()
	}
	if saved.Encrypted = errors.Is(err, backup.ErrNoKey); saved.Encrypted {
		return saved, checkEncryptedSet(io.NewSectionReader(f, 0, saved.Bytes))
	}
	info.Bytes, saved.SnapshotInfo = cmp.Or(info.Bytes, saved.Bytes), &info
	return saved, err
}

// encryptTo verifies the backup while it arrives, because it cannot read f afterwards.
func (d download) encryptTo(ctx context.Context, f *os.File) (savedJSON, error) {
	var info recovery.SnapshotInfo
	var inspection errgroup.Group
	r, w := io.Pipe()
	inspection.Go(func() (err error) {
		info, err = recovery.InspectSnapshot(r)
		_, _ = io.Copy(io.Discard, r) // so that an error of the download is always its own
		return err
	})
	err := d.keys.Encrypt(d.guard(f), func(plain io.Writer) error {
		_, err := d.receive(ctx, io.MultiWriter(plain, w))
		return err
	})
	_ = w.Close()
	if err = cmp.Or(err, inspection.Wait()); errors.Is(err, backup.ErrNoKey) {
		err = usageError{errors.New("the nodes encrypt all backups to their own keys: leave out --encrypt-to"), "baton snapshot save"}
	}
	size, sizeErr := f.Seek(0, io.SeekEnd)
	info.Bytes = cmp.Or(info.Bytes, size)
	return savedJSON{&info, size, true}, cmp.Or(err, sizeErr)
}

// checkEncryptedSet checks what needs no key: that a backup has an encrypted file of each cell.
func checkEncryptedSet(r io.Reader) error {
	var set backup.Set
	err := backup.ReadArchive(r, func(file backup.Info, r io.Reader) error {
		set = append(set, file)
		if !backup.IsEncrypted(bufio.NewReader(r)) {
			return errors.New("cell " + file.Cell + " does not encrypt its backups: run `baton settings set backup-encrypt-to=age1…`")
		}
		return nil
	})
	if err == nil && !set.IsComplete() {
		err = errors.New("the backup lacks a cell: retry")
	}
	return err
}
