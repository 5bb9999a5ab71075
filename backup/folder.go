package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/env"
)

const (
	// partialSuffix marks a file that Put has not completed.
	partialSuffix = ".part"
	// copyStep is the number of bytes after which Put syncs, and checks its context. A single sync at the end of a large
	// file could take so long that it would count as a stall.
	copyStep = 16 << 20
	// readStep and listStep are the numbers of bytes and of names that one system call reads.
	readStep = 256 << 10
	listStep = 256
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
		if err == nil {
			err = to.Sync()
		}
		if err != nil {
			return err
		}
	}
}

// Open implements [Target]. A read that fails or hangs goes on at its offset in the file, which is opened again. Open and
// the reads fail when ctx ends, or when the file system has not responded for a minute.
func (f Folder) Open(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	return transfer.Download(ctx, func(ctx context.Context, offset int64) (transfer.Body, error) {
		var body transfer.Body
		err := transfer.Run(ctx, env.NewHangGuard(), func(context.Context) (err error) {
			body, err = openAt(ctx, f.path(name), offset)
			return err
		})
		switch {
		case errors.Is(err, syscall.EIO), errors.Is(err, syscall.ESTALE), errors.Is(err, syscall.ETIMEDOUT):
			return transfer.Body{}, transfer.Temporary(err)
		case err != nil:
			return transfer.Body{}, err
		}
		return body, nil
	})
}

func openAt(ctx context.Context, path string, offset int64) (transfer.Body, error) {
	file, err := os.Open(path)
	if err != nil {
		return transfer.Body{}, err
	}
	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		return transfer.Body{}, errors.Join(err, file.Close())
	}
	rest := io.NewSectionReader(file, offset, info.Size()-offset)
	reader := &fileReader{ctx: ctx, Closer: file, buffered: bufio.NewReaderSize(rest, int(min(info.Size(), readStep)))}
	return transfer.Body{ReadCloser: reader, Size: info.Size()}, nil
}

// fileReader is a file whose reads return when ctx ends. A read that is left behind fills only the reader's own buffer.
// Read must not be called again after an error.
type fileReader struct {
	ctx context.Context
	io.Closer
	buffered *bufio.Reader
}

func (r *fileReader) Read(p []byte) (int, error) {
	if r.buffered.Buffered() == 0 {
		err := transfer.Run(r.ctx, env.NewHangGuard(), func(context.Context) error {
			_, err := r.buffered.Peek(1)
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return r.buffered.Read(p)
}

// List implements [Target]. A directory that does not exist is empty. List fails when ctx ends, or when the file system
// has not responded for a minute.
func (f Folder) List(ctx context.Context, prefix string) (map[string]int64, error) {
	files := map[string]int64{}
	err := transfer.Run(ctx, env.NewHangGuard(), func(ctx context.Context) error {
		return f.eachEntry(ctx, func(e fs.DirEntry) error {
			if !e.Type().IsRegular() || !strings.HasPrefix(e.Name(), prefix) || strings.HasSuffix(e.Name(), partialSuffix) {
				return nil
			}
			info, err := e.Info()
			if err == nil {
				files[e.Name()] = info.Size()
			}
			return ignoreMissing(err)
		})
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// eachEntry calls visit with each entry of the directory. A directory that does not exist has no entries. Each entry
// counts as progress of the transfer, so that a long listing is not taken for a directory that hangs.
func (f Folder) eachEntry(ctx context.Context, visit func(fs.DirEntry) error) error {
	dir, err := os.Open(string(f))
	if err != nil {
		return ignoreMissing(err)
	}
	defer dir.Close()
	for ctx.Err() == nil {
		entries, err := dir.ReadDir(listStep)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := visit(e); err != nil {
				return err
			}
			transfer.Progress(ctx)
		}
	}
	return ctx.Err()
}

// Remove implements [Target]. It fails when ctx ends, or when the file system has not responded for a minute.
func (f Folder) Remove(ctx context.Context, name string) error {
	return transfer.Run(ctx, env.NewHangGuard(), func(ctx context.Context) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return ignoreMissing(os.Remove(f.path(name)))
	})
}

// RemovePartial implements [Target]. It fails when ctx ends, or when the file system has not responded for a minute.
func (f Folder) RemovePartial(ctx context.Context, match func(name string) bool) error {
	return transfer.Run(ctx, env.NewHangGuard(), func(ctx context.Context) error {
		var failures error
		err := f.eachEntry(ctx, func(e fs.DirEntry) error {
			if name, ok := strings.CutSuffix(e.Name(), partialSuffix); ok && match(name) {
				failures = errors.Join(failures, f.Remove(ctx, e.Name()))
			}
			return nil
		})
		return errors.Join(err, failures)
	})
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
