package env

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
)

// MemoryLimit returns the memory of the machine in bytes, or the limit of the process's cgroup if that is less. It
// returns 0 if neither is known, as on other systems than Linux.
func MemoryLimit() uint64 { return memoryLimit(os.DirFS("/")) }

// memoryLimit is MemoryLimit for the file system "/".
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
		dir, file := "sys/fs/cgroup", "memory.max"
		group, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !ok { // version 1 of cgroups
			dir, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
			_, group, ok = strings.Cut(strings.TrimSpace(line), ":memory:")
		}
		for ok {
			read(path.Join(dir, group, file), "%d")
			ok, group = len(group) > 1, path.Dir(group)
		}
	}
	return limit
}
