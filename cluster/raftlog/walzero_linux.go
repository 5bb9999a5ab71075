package raftlog

import (
	"errors"
	"os"
	"syscall"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// zeroAheadBytes is how much of a segment is overwritten with zeros at a time. Appends of a
	// quarter of that or more gain too little to write their blocks twice.
	zeroAheadBytes = 256 << 10
	// zeroPieceBytes is the size of one write of zeros. Larger writes get larger pages in the
	// kernel's cache, and each sync would then take longer.
	zeroPieceBytes = 4 << 10
)

var zeroPiece [zeroPieceBytes]byte

// zeroingFiles makes the syncs of segments cheaper. A segment is allocated when it is created,
// but the file system still updates its metadata at the first write to each block. So zeros are
// written ahead of the appends, and most syncs write only data. The file's content is the same.
type zeroingFiles struct{ types.VFS }

func (z zeroingFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := z.VFS.Create(dir, name, size)
	if file, ok := f.(*fs.File); ok && err == nil {
		return &zeroingFile{osFile: file, size: int64(size)}, nil
	}
	return f, err
}

// OpenWriter opens the last segment after a start, which has left only zeros behind its last append (repairTail).
func (z zeroingFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := z.VFS.OpenWriter(dir, name)
	file, ok := f.(*os.File)
	if !ok || err != nil {
		return f, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &zeroingFile{osFile: file, size: info.Size()}, nil
}

type osFile interface {
	types.WritableFile
	syscall.Conn
}

// zeroingFile is the segment that takes the appends. It is only for appends, because a write may clear what follows it.
// Its writes and syncs must not overlap.
type zeroingFile struct {
	osFile
	size    int64 // as allocated
	written int64 // the end of all data and zeros that were written through this value
	linked  bool  // the file's allocation and its directory entry are durable
}

func (f *zeroingFile) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.osFile.WriteAt(b, at)
	end := at + int64(len(b))
	if end <= f.written {
		return n, err
	}
	f.written = end
	if len(b) >= zeroAheadBytes/4 {
		return n, err
	}
	for limit := min(end+zeroAheadBytes, f.size); err == nil && f.written < limit; {
		piece := min(zeroPieceBytes-f.written%zeroPieceBytes, f.size-f.written)
		_, err = f.osFile.WriteAt(zeroPiece[:piece], f.written)
		f.written += piece
	}
	return n, err
}

// Sync uses fdatasync, which omits the file's times, after the first call.
func (f *zeroingFile) Sync() error {
	if !f.linked {
		err := f.osFile.Sync()
		f.linked = err == nil
		return err
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var syncErr error = syscall.EINTR
	if err := raw.Control(func(fd uintptr) {
		for syncErr == syscall.EINTR {
			syncErr = syscall.Fdatasync(int(fd))
		}
	}); err != nil {
		return err
	}
	return os.NewSyscallError("fdatasync", syncErr)
}
