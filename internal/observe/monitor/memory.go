package monitor

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// memoryLimit returns the memory of the machine in bytes, or the limit of the process's cgroup
// (v2) if that is less, or 0 if neither is known. root is the file system "/".
func memoryLimit(root fs.FS) (limit uint64) {
	read := func(file, format string) {
		var n uint64
		text, _ := fs.ReadFile(root, file)
		if _, err := fmt.Sscanf(string(text), format, &n); err != nil {
			return // it is missing, or "max"
		}
		if format != "%d" {
			n <<= 10
		}
		if limit == 0 || n < limit {
			limit = n
		}
	}
	read("proc/meminfo", "MemTotal: %d kB")
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		group, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		for ok {
			read(path.Join("sys/fs/cgroup", group, "memory.max"), "%d")
			ok, group = len(group) > 1, path.Dir(group)
		}
	}
	return limit
}
