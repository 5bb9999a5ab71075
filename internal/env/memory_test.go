package env

import (
	"testing"
	"testing/fstest"
)

func TestMemoryLimit(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	machine := file("MemTotal:        4096 kB\nMemFree:         1 kB\n")
	for name, tt := range map[string]struct {
		files fstest.MapFS
		want  uint64
	}{
		"another system": {nil, 0},
		"a machine":      {fstest.MapFS{"proc/meminfo": machine}, 4 << 20},
		"a container": {fstest.MapFS{
			"proc/meminfo": machine, "proc/self/cgroup": file("0::/\n"), "sys/fs/cgroup/memory.max": file("1048576\n"),
		}, 1 << 20},
		"a container with the first version of cgroups": {fstest.MapFS{
			"proc/meminfo": machine, "proc/self/cgroup": file("4:memory:/box\n0::/\n"), "sys/fs/cgroup/memory/memory.limit_in_bytes": file("1048576\n"),
		}, 1 << 20},
		"a service in a slice with a limit": {fstest.MapFS{
			"proc/meminfo": machine, "proc/self/cgroup": file("1:name=systemd:/x\n0::/app.slice/baton.service\n"),
			"sys/fs/cgroup/app.slice/baton.service/memory.max": file("max\n"), "sys/fs/cgroup/app.slice/memory.max": file("2097152\n"),
		}, 2 << 20},
	} {
		if got := memoryLimit(tt.files); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", name, got, tt.want)
		}
	}
}
