package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// standardStream is the file name that stands for standard input or output.
const standardStream = "-"

// saveSnapshot writes a backup to a file, to the target of a link, or into a pipe or device, and
// prints its summary.
func saveSnapshot(ctx context.Context, con *console, d download, path string) error {
	target, err := os.Stat(path)
	var info savedJSON
	switch {
	case path == standardStream || err == nil && isSameFile(con.Stdout, target):
		out := con.Stdout
		if o, ok := out.(*output); ok {
			out = o.Writer // bypass output, which would ignore EPIPE
		}
		con.Stdout = con.Stderr // the backup occupies standard output
		info, err = streamSnapshot(ctx, d, func(r io.Reader) error {
			_, err := io.Copy(out, r)
			return err
		})
	case errors.Is(err, fs.ErrNotExist):
		if to, err := os.Readlink(path); err == nil {
			return localError{fmt.Errorf("%s is a link to %s, which does not exist: name that file instead", path, to)}
		}
		info, err = replaceWithSnapshot(ctx, d, path)
	case err != nil:
		return localError{err}
	case target.IsDir():
		return localError{fmt.Errorf("%s is a directory: name a file", path)}
	case target.Mode().IsRegular():
		if path, err = filepath.EvalSymlinks(path); err != nil {
			return localError{err}
		}
		info, err = replaceWithSnapshot(ctx, d, path)
	default:
		info, err = streamSnapshot(ctx, d, func(r io.Reader) error { return copyInto(path, r) })
	}
	if err == nil {
		con.print(info, func(w io.Writer) { printSaved(w, info) })
	}
	return err
}

func printSaved(w io.Writer, saved savedJSON) {
	if saved.SnapshotInfo == nil {
		fmt.Fprintf(
			w,
			"saved %s, encrypted by the nodes; to verify the content, run `baton snapshot verify` with --backup-key-file\n",
			formatSize(uint64(saved.Bytes)),
		)
		return
	}
	printBackupText(w, *saved.SnapshotInfo)
	if saved.Encrypted {
		fmt.Fprintln(w, "the backup is encrypted")
	}
}

// isSameFile reports whether w writes to the file.
func isSameFile(w io.Writer, file fs.FileInfo) bool {
	if o, ok := w.(*output); ok {
		w = o.Writer
	}
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	own, err := f.Stat()
	return err == nil && os.SameFile(own, file)
}

// copyInto copies r to an existing pipe or device.
func copyInto(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Close())
}

// streamSnapshot downloads a backup to a temporary file, verifies it, and then passes it to write.
func streamSnapshot(ctx context.Context, d download, write func(io.Reader) error) (info savedJSON, err error) {
	f, err := os.CreateTemp("", "baton-snapshot-*")
	if err != nil {
		return info, localError{fmt.Errorf("%w; set TMPDIR to a directory with room for the backup", err)}
	}
	defer f.Close()
	if err := os.Remove(f.Name()); err != nil {
		return info, localError{err}
	}
	info, err = d.writeTo(ctx, f)
	if err != nil {
		return info, err
	}
	content := io.NewSectionReader(f, 0, info.Bytes)
	err = untilInterrupted(ctx, func() error { return write(content) }) // a write to a pipe blocks until it is read
	if err != nil {
		return info, localError{fmt.Errorf("the backup was not written in full: %w", err)}
	}
	return info, nil
}

// replaceWithSnapshot atomically replaces the file at path with a verified and synced backup.
func replaceWithSnapshot(ctx context.Context, d download, path string) (info savedJSON, err error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".part-*")
	if err != nil {
		return info, localError{err}
	}
	defer func() {
		_ = f.Close()
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	if info, err = d.writeTo(ctx, f); err != nil {
		return info, err
	}
	if err = f.Sync(); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err == nil {
		err = syncDir(filepath.Dir(path))
	}
	if err != nil {
		return info, localError{err}
	}
	return info, nil
}

// syncDir syncs a directory, so that a rename in it is durable.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// refuseStandardOutput returns a usage error if path is "-", for commands that can only write to a
// file.
func refuseStandardOutput(path, command string) error {
	if path != standardStream {
		return nil
	}
	return usageError{errors.New("this command cannot write to standard output: name a file"), command}
}
