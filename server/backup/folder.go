package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	// partialSuffix marks a file that Put has not completed.
	partialSuffix = ".part"
	// copyStep is the number of bytes after which Put checks its context.
	copyStep = 4 << 20
)

// Folder is a [Target] in the directory with this path. Put creates the directory if it does not
// exist. Only the process's user can read the files.
type Folder string

var _ Target = Folder("")

// String returns the path.
func (f Folder) String() string { return string(f) }

func (f Folder) path(name string) string { return filepath.Join(string(f), name) }

// Put implements [Target]. It writes and syncs a temporary file, and then renames it.
func (f Folder) Put(ctx context.Context, name string, data io.Reader) error {
	if err := os.MkdirAll(string(f), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(f.path(name+partialSuffix), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = errors.Join(copyAndSync(ctx, file, data), file.Close()); err == nil {
		err = os.Rename(file.Name(), f.path(name))
	}
	if err != nil {
		_ = os.Remove(file.Name()) // if this fails too, RemovePartial finds the file
		return err
	}
	dir, err := os.Open(string(f))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func copyAndSync(ctx context.Context, to *os.File, from io.Reader) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		_, err := io.CopyN(to, from, copyStep)
		if err == io.EOF {
			return to.Sync()
		}
		if err != nil {
			return err
		}
	}
}

// Open implements [Target].
func (f Folder) Open(_ context.Context, name string) (io.ReadCloser, int64, error) {
	file, err := os.Open(f.path(name))
	if err != nil {
		return nil, 0, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return file, info.Size(), nil
}

// List implements [Target]. A directory that does not exist is empty.
func (f Folder) List(_ context.Context, prefix string) (map[string]int64, error) {
	entries, err := os.ReadDir(string(f))
	if ignoreMissing(err) != nil {
		return nil, err
	}
	files := map[string]int64{}
	for _, e := range entries {
		if !e.Type().IsRegular() || !strings.HasPrefix(e.Name(), prefix) || strings.HasSuffix(e.Name(), partialSuffix) {
			continue
		}
		if info, err := e.Info(); err == nil {
			files[e.Name()] = info.Size()
		} else if ignoreMissing(err) != nil {
			return nil, err
		}
	}
	return files, nil
}

// Remove implements [Target].
func (f Folder) Remove(_ context.Context, name string) error {
	return ignoreMissing(os.Remove(f.path(name)))
}

// RemovePartial implements [Target].
func (f Folder) RemovePartial(ctx context.Context, match func(name string) bool) error {
	entries, err := os.ReadDir(string(f))
	err = ignoreMissing(err)
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), partialSuffix); ok && match(name) {
			err = errors.Join(err, f.Remove(ctx, e.Name()))
		}
	}
	return err
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
