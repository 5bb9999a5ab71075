package harness

import (
	"os"
	"runtime"
	"strings"
)

// machine is where the figures come from.
type machine struct {
	CPU        string `json:"cpu"`
	Processors int    `json:"processors"`
	OS         string `json:"os"`
	Kernel     string `json:"kernel"`
	Disk       string `json:"disk"` // file system under the temporary directory
	Go         string `json:"go"`
}

// thisMachine describes this machine as far as it can; the rest is "unknown".
func thisMachine() machine {
	m := machine{
		CPU: "unknown processor", Processors: runtime.NumCPU(), OS: runtime.GOOS, Kernel: "unknown kernel",
		Disk: "an unknown file system", Go: runtime.Version(),
	}
	if b, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(b)) {
			if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == "model name" {
				m.CPU = strings.TrimSpace(v)
				break
			}
		}
	}
	if b, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(b))
	}
	if b, err := os.ReadFile("/proc/mounts"); err == nil {
		m.Disk = fileSystem(string(b), os.TempDir())
	}
	return m
}

// fileSystem finds the type of the deepest mount that holds dir.
func fileSystem(mounts, dir string) string {
	best, kind := "", "an unknown file system"
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		if len(f) < 3 {
			continue
		}
		at := strings.TrimSuffix(f[1], "/")
		if len(at) >= len(best) && (dir == at || strings.HasPrefix(dir, at+"/")) {
			best, kind = at, f[2]
		}
	}
	return kind
}
