//go:build unix

package localcluster

import (
	"io/fs"
	"path/filepath"
	"syscall"
)

// DiskUsage returns the bytes that the files below dir take. A file with several names counts once.
func DiskUsage(dir string) (total uint64) {
	seen := map[uint64]bool{}
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err != nil { // it has been deleted
			return nil
		}
		if st := info.Sys().(*syscall.Stat_t); !seen[st.Ino] {
			seen[st.Ino], total = true, total+uint64(st.Blocks)*512
		}
		return nil
	})
	return total
}
