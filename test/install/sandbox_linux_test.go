package install

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

const (
	// hostIP is the test's own address, on the bridge to which machines and pods are connected.
	hostIP = "10.88.0.1"
	// waitLimit ends a wait for a condition that never comes true.
	waitLimit = 3 * time.Minute
)

// dist is the directory with the release.
var dist = os.Getenv("BATON_DIST")

func requireNamespaces(t *testing.T) {
	if dist == "" {
		t.Skip("run make test-install or make test-helm")
	}
	if os.Getpid() != 1 {
		t.Fatal("the test changes mounts and addresses, so it must run in namespaces of its own: see the Makefile")
	}
}

// enterSandbox gives the test a bridge, and empty system directories. /var/log is kept, as the
// folder logs beside the release. The unpacked archive is in /run/release.
func enterSandbox(t *testing.T) {
	requireNamespaces(t)
	t.Chdir("../..")
	shell(t, `
		mkdir -p $BATON_DIST/logs; mount --bind $BATON_DIST/logs /var/log
		mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib
		ip link set lo up
		ip link add bridge0 address 02:00:00:00:00:01 type bridge; ip addr add `+hostIP+`/24 dev bridge0; ip link set bridge0 up
		ip route add default via 10.88.0.254
		(cd $BATON_DIST; sha256sum --quiet -c checksums.txt)
		mkdir /run/release; tar -xf $BATON_DIST/baton_*_linux_`+runtime.GOARCH+`.tar.gz -C /run/release`)
	t.Setenv("PATH", "/run/release:"+os.Getenv("PATH"))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs are in %s", filepath.Join(dist, "logs"))
		}
	})
}

// tryShell runs a script, and returns its standard output.
func tryShell(script string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("sh", "-ec", script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return string(out), err
}

// shell is tryShell, but ends the test after an error.
func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := tryShell(script)
	rig.Must(t, err)
	return out
}

// process is a program that runs beside the test.
type process struct {
	cmd *exec.Cmd
	log string // the file with its output
}

// spawn runs a command line, which must be a single command, until kill is called or the test ends.
func spawn(t *testing.T, name, command string) *process {
	t.Helper()
	p := &process{cmd: exec.Command("sh", "-c", "exec "+command), log: "/var/log/" + name + ".log"}
	log, err := os.Create(p.log)
	rig.Must(t, err)
	defer log.Close()
	p.cmd.Stdout, p.cmd.Stderr = log, log
	rig.Must(t, p.cmd.Start())
	t.Cleanup(p.kill)
	return p
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// await polls check until it returns nil.
func await(t *testing.T, check func() error) {
	t.Helper()
	rig.Timeout(waitLimit).Await(t, "a check to pass", check)
}

// awaitShell runs a script until it succeeds.
func awaitShell(t *testing.T, script string) (out string) {
	t.Helper()
	await(t, func() (err error) {
		out, err = tryShell(script)
		return err
	})
	return out
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return v
}
