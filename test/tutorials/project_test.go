package tutorials

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// patience bounds each wait for the nodes.
const patience = time.Minute

// project is a directory that "baton new" has written.
type project struct{ dir, clone string }

func newProject(t *testing.T, language string) project {
	clone, err := filepath.Abs(root)
	rig.Must(t, err)
	p := project{dir: filepath.Join(t.TempDir(), "room"), clone: clone}
	first := filepath.Join(t.TempDir(), "first", "place")
	run(t, command(t, filepath.Join(clone, "bin", "baton"), "new", first, "--lang", language))
	rig.Must(t, os.Rename(first, p.dir))
	return p
}

// checkSelfContained fails if the project names the clone, or links to anything.
func (p project) checkSelfContained(t *testing.T) {
	rig.Must(t, filepath.WalkDir(p.dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(name)
		if !entry.Type().IsRegular() || bytes.Contains(text, []byte(p.clone)) {
			t.Errorf("%s depends on the clone", name)
		}
		return err
	}))
}

// makeCommand runs the project's Makefile. Python comes from the environment that sdk/python/tests/setup.sh has made, and
// imports the project's copy of the package.
func (p project) makeCommand(t *testing.T, args ...string) *exec.Cmd {
	bin := filepath.Join(p.clone, "bin")
	settings := []string{
		"BATON=" + filepath.Join(bin, "baton"),
		"PYTHON=" + filepath.Join(bin, "python-env", "bin", "python"),
		"PYTHONPATH=third_party/baton/src",
	}
	return command(t, "make", slices.Concat([]string{"-s", "--no-print-directory", "-C", p.dir}, settings, args)...)
}

// startDev runs the project until the test ends. It returns when each node can run the handlers.
func (p project) startDev(t *testing.T) devCluster {
	cmd := p.makeCommand(t, "dev", "FLAGS=--json --port 0")
	stdout, err := cmd.StdoutPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	var dev devCluster
	rig.Must(t, json.NewDecoder(stdout).Decode(&dev))
	await(t, "the app", func() (string, bool) {
		s := dev.readStatus(t)
		return s.Error, s.App == "" || !slices.ContainsFunc(s.Nodes, func(n nodeStatus) bool { return n.Apps == 0 })
	})
	return dev
}

// devCluster is the output of "dev --json".
type devCluster struct {
	URLs []string // of the nodes
	Page string   // the URL of the page with the buttons
	App  string   // the URL of a Go program's own page
}

type clusterStatus struct {
	Nodes    []nodeStatus
	Sessions map[string]string // the owners' names, by id
	App      string            // the app's command; empty for handlers in Go
	Error    string
}

type nodeStatus struct {
	Name, URL string
	Apps      int
}

func (d devCluster) appURL() string { return cmp.Or(d.App, d.URLs[0]) }

func (d devCluster) readStatus(t *testing.T) (s clusterStatus) {
	rig.Must(t, json.Unmarshal([]byte(get(t, d.Page+"/cluster")), &s))
	return s
}

// runScript runs shell commands of a tutorial, with this cluster's ports in place of the default ports.
func (d devCluster) runScript(t *testing.T, script string) string {
	port := func(url string) string { return url[strings.LastIndex(url, ":")+1:] }
	adapt := strings.NewReplacer("7400", port(d.URLs[0]), "7410", port(d.URLs[1]), "7402", port(d.Page), "curl ", "curl -sS --noproxy '*' ")
	return run(t, command(t, "sh", "-ec", adapt.Replace(script)))
}

// killOwner kills the owner of a session for good, and returns the URL of another node.
func (d devCluster) killOwner(t *testing.T, session string) string {
	var s clusterStatus
	var owner int
	await(t, "the owner's name", func() (string, bool) {
		s = d.readStatus(t)
		owner = slices.IndexFunc(s.Nodes, func(n nodeStatus) bool { return n.Name == s.Sessions[session] })
		return s.Error, owner >= 0
	})
	run(t, command(t, "curl", "-fsS", "--noproxy", "*", "-X", "POST", d.Page+"/nodes/"+s.Nodes[owner].Name+"/kill?stay"))
	return s.Nodes[(owner+1)%len(s.Nodes)].URL
}

// get returns the body of the response to a request of Bob, whatever its status.
func get(t *testing.T, url string) string {
	return run(t, command(t, "curl", "-sS", "--noproxy", "*", "-H", "Baton-Credentials: bob", url))
}

// command returns a command that is stopped when the test ends, together with its children.
func command(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Stderr, cmd.WaitDelay = t.Output(), patience
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	return cmd
}

func run(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// await polls until check reports true. A failure shows what check saw last.
func await(t *testing.T, what string, check func() (seen string, ok bool)) {
	t.Helper()
	rig.Await(t, what, func() error {
		if seen, ok := check(); !ok {
			return errors.New(seen)
		}
		return nil
	})
}
