package resources

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// allocate gives an empty file a size, and takes that much of the disk.
func allocate(f *os.File, bytes int64) error {
	err := unix.Fallocate(int(f.Fd()), 0, 0, bytes)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EINTR) {
		return writeNoise(f, bytes)
	}
	return err
}
