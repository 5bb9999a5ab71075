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
	cerr := d.Close()
	if err == nil {
		err = cerr
	}
	return err
}

// DiskBytes returns the size of the file system of dir, or 0 if it is unknown.
func DiskBytes(dir string) uint64 {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return 0
	}
	return uint64(st.Blocks) * uint64(st.Bsize)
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
