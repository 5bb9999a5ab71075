package raftlog

import (
	"os"

	"golang.org/x/sys/unix"
)

// flushRange implements writeback.flush. It ignores errors, which the final
// sync reports.
func flushRange(file *os.File, from, to int64) {
	fd := int(file.Fd())
	_ = unix.SyncFileRange(fd, from, to-from, unix.SYNC_FILE_RANGE_WRITE)
	if from > 0 {
		_ = unix.SyncFileRange(fd, 0, from, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	}
}
