package cli

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/pki"
)

// soleNode returns the command of a node that is a cluster by itself.
func soleNode(t *testing.T) *exec.Cmd {
	dir := t.TempDir()
	certs := filepath.Join(dir, "pki")
	for _, err := range []error{pki.Init(certs), pki.Issue(certs, "n1", []string{localcluster.Host})} {
		if err != nil {
			t.Fatal(err)
		}
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "start", "--json", "--log-level", "info", "--profile", "local", "--bootstrap-expect", "1",
		"--name", "n1", "--data", filepath.Join(dir, "n1"), "--pki", certs, "--supervise=false",
		"--user-addr", localcluster.HostPort(ports[0].User), "--mgmt-addr", localcluster.HostPort(ports[0].Mgmt))
	cmd.Env = append(os.Environ(), runAsBaton+"=1")
	return cmd
}

// TestLogWithoutReader: a node starts, and ends, although the program that read its log has ended.
func TestLogWithoutReader(t *testing.T) {
	t.Parallel()
	cmd := soleNode(t)
	log, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = log.Close()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	var started startedJSON
	if err := json.NewDecoder(out).Decode(&started); err != nil {
		t.Error(err)
	}
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// TestNodeLogsInJSON: with --json each line of a node's log is an object, from its
// start to its orderly stop. It names variables that may be misspelled settings.
func TestNodeLogsInJSON(t *testing.T) {
	t.Parallel()
	cmd := soleNode(t)
	cmd.Env = append(cmd.Env, "BATON_PROFLIE=wan", "BATON_SERVICE_HOST=10.0.0.1")
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	var started startedJSON
	if err := json.NewDecoder(out).Decode(&started); err != nil || started.Name != "n1" {
		t.Errorf("started as %+v, %v", started, err)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	messages := map[string]bool{}
	var misspelled []string
	for line := range strings.Lines(log.String()) {
		var l struct{ Time, Level, Msg, Name string }
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Time == "" {
			t.Errorf("no log line in JSON: %s", line)
		}
		messages[l.Msg] = true
		if strings.Contains(l.Msg, "matches no flag") {
			misspelled = append(misspelled, l.Name)
		}
	}
	if !slices.Equal(misspelled, []string{"BATON_PROFLIE"}) {
		t.Errorf("variables that are no settings: %q", misspelled)
	}
	if !messages["registered"] || !messages["draining; a second signal stops at once"] {
		t.Errorf("the log lacks the node's life: %s", &log)
	}
}

// TestFailedNodeLogsInJSON: the last line says why the node does not run.
func TestFailedNodeLogsInJSON(t *testing.T) {
	t.Parallel()
	cmd := soleNode(t)
	cmd.Args = append(cmd.Args, "--data", os.Args[0]) // a file
	var log bytes.Buffer
	cmd.Stderr = &log
	if err := cmd.Run(); err == nil {
		t.Error("it runs")
	}
	var l struct{ Time, Level, Msg, Err string }
	for line := range strings.Lines(log.String()) {
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Time == "" {
			t.Errorf("no log line in JSON: %s", line)
		}
	}
	if l.Level != "ERROR" || !strings.Contains(l.Err, os.Args[0]) {
		t.Errorf("the last line is %+v", l)
	}
}

// TestValuesInJSON: durations and addresses are text, as in a log that is text.
func TestValuesInJSON(t *testing.T) {
	var log bytes.Buffer
	con := &console{Stderr: &log, global: globals{json: true}}
	con.newLog(slog.LevelInfo).Info("a", "after", 1500*time.Millisecond, "addr", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7400})
	if got := log.String(); !strings.Contains(got, `"after":"1.5s","addr":"127.0.0.1:7400"`) {
		t.Error(got)
	}
}
