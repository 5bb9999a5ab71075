package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/test/rig"
)

func openTerminal(t *testing.T) (screen, terminal *os.File) {
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	rig.Must(t, unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	rig.Must(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	rig.Must(t, err)
	return screen, terminal
}

func TestFirstNodePrintsItsJoinCommandToATerminal(t *testing.T) {
	screen, terminal := openTerminal(t)
	out, _ := newMachine(t).startWithOutput(t, nil, screen, terminal, "--init", "--name", "n1", "--profile", "local")
	nextField(t, out, "mgmt_addr")
	words := strings.Fields(nextField(t, out, "join_command"))
	second := newMachine(t)
	variable, token, _ := strings.Cut(words[0], "=")
	second[variable] = token
	out, _ = second.start(t, append(words[3:], "--name", "n2")...)
	nextField(t, out, "mgmt_addr")
}
