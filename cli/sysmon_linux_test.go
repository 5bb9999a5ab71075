package cli

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

func TestQuietSysmon(t *testing.T) {
	const asChild = "TEST_QUIET_SYSMON"
	if os.Getenv(asChild) != "" {
		quietSysmon()
		atStart, err := os.ReadFile("/proc/self/environ")
		rig.Must(t, err)
		fmt.Printf("quiet %v, children get %q\n", strings.Contains(string(atStart), schedTrace), os.Getenv("GODEBUG"))
		return
	}
	t.Parallel()
	for _, c := range []struct {
		own, processors string
		quiet           bool
	}{
		{"", "2", true},
		{"madvdontneed=1", "2", true},
		{"schedtrace=0", "2", false},
		{"", "1", false},
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestQuietSysmon$")
		cmd.Env = append(os.Environ(), asChild+"=1", "GODEBUG="+c.own, "GOMAXPROCS="+c.processors)
		out, err := cmd.Output()
		if want := fmt.Sprintf("quiet %v, children get %q\n", c.quiet, c.own); err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("%+v: %q, %v", c, out, err)
		}
	}
}
