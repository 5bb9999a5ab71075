package resources

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// BallastName is the name of the ballast in a data directory.
const BallastName = "ballast"

// Ballast is space that a node holds back, so that it can start and clean up on a disk that something else has filled.
// CockroachDB keeps such a file too.
type Ballast interface {
	// Bytes returns the size of the ballast, or 0 if there is none.
	Bytes() uint64
	Create(bytes uint64) error
	Release() error
}

// BallastIn returns the ballast that is a file in a data directory.
func BallastIn(dir string) Ballast { return ballastFile(filepath.Join(dir, BallastName)) }

type ballastFile string

func (path ballastFile) Bytes() uint64 {
	info, err := os.Stat(string(path))
	if err != nil {
		return 0
	}
	return uint64(info.Size())
}

func (path ballastFile) Create(bytes uint64) error {
	f, err := os.OpenFile(string(path), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(allocate(f, int64(bytes)), f.Close()); err != nil {
		return errors.Join(err, path.Release())
	}
	return nil
}

func (path ballastFile) Release() error { return os.Remove(string(path)) }

// writeNoise fills a file with bytes that a file system cannot compress.
func writeNoise(f *os.File, bytes int64) error {
	_, err := io.CopyN(f, rand.NewChaCha8([32]byte{}), bytes)
	return err
}
