package raftlog

import (
	"os"

	"golang.org/x/sys/unix"
)

// flushRange implements writeback.flush. An error of the disk is returned when the file is
// synced.
func flushRange(file *os.File, from, to int64) {
	fd := int(file.Fd())
	_ = unix.SyncFileRange(fd, from, to-from, unix.SYNC_FILE_RANGE_WRITE)
	if from > 0 {
		_ = unix.SyncFileRange(fd, 0, from, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	}
}
