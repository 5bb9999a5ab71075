package raftlog

import (
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// SyncDir makes a directory's entries durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

// FreeBytes returns the available bytes in the file system of dir.
func FreeBytes(dir string) (uint64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, err
	}
	if st.Blocks == 0 { // some file systems report no size
		return math.MaxUint64, nil
	}
	return uint64(st.Bavail) * uint64(st.Bsize), nil
}
