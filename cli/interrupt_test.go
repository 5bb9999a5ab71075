package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// backupWithBudget returns the backup of a cluster without sessions.
func backupWithBudget(t *testing.T, diskBudget uint64) []byte {
	s := store.New()
	init := &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes), FeatureLevel: wire.FeatureLevel, DiskBudget: diskBudget}
	s.Apply(1, &wire.Entry{Commands: []*wire.Command{{Kind: &wire.Command_InitCluster{InitCluster: init}}}})
	var file bytes.Buffer
	if err := fsm.WriteSnapshot(&file, s.Snapshot()); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func restoreArgs(source, data string) []string {
	return []string{"snapshot", "restore", source, "--init", "--name", "n1", "--data", data, "--mgmt-addr", "127.0.0.1:1"}
}

// TestSignalEndsABlockedRead: each source sends the beginning of a backup, or nothing, and then hangs.
func TestSignalEndsABlockedRead(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	t.Setenv("AWS_REGION", "us-east-1")
	beginning := backupWithBudget(t, 1<<20)[:20]
	signals := make(chan os.Signal, 1)
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		_, _ = w.Write(beginning)
		w.(http.Flusher).Flush()
		signals <- os.Interrupt
		<-r.Context().Done()
	}))
	defer bucket.Close()
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(t.TempDir(), "n1")
	for _, source := range []string{standardStream, fifo, "s3://backups/a.snap"} {
		for _, args := range [][]string{restoreArgs(source, data), {"snapshot", "verify", source}, {"export", "--session", "s", "--from", source}} {
			stdin, feed := io.Pipe()
			switch source {
			case standardStream:
				go func() {
					_, _ = feed.Write(beginning)
					signals <- os.Interrupt
				}()
			case fifo:
				signals <- os.Interrupt
			}
			var out bytes.Buffer
			p := &program{
				Signals: signals,
				console: console{Stdin: stdin, Stdout: &out, Stderr: &out, Env: func(string) (string, bool) { return "", false }},
			}
			code := p.Run(context.Background(), append(args, "--backup-endpoint", bucket.URL))
			if _, err := os.Stat(data); code != exitFailed || !strings.Contains(out.String(), "interrupted") || err == nil {
				t.Errorf("baton %s: exit code %d, %q; the data directory: %v", strings.Join(args, " "), code, &out, err)
			}
			_ = feed.Close()
		}
	}
}

func TestRestoreWarnsOfADiskBudgetThatDoesNotFit(t *testing.T) {
	for budget, warns := range map[uint64]bool{1 << 20: false, 1 << 60: true} {
		r := runBaton(nil, string(backupWithBudget(t, budget)), restoreArgs(standardStream, filepath.Join(t.TempDir(), "n1"))...)
		if r.code != exitOK || strings.Contains(r.stderr, "disk budget") != warns {
			t.Errorf("a budget of %d bytes: exit code %d, %q", budget, r.code, r.stderr)
		}
	}
}

// TestCopyTakesNoExportedCertificates: an operator's shell names the certificates of the production cluster.
func TestCopyTakesNoExportedCertificates(t *testing.T) {
	env := map[string]string{"BATON_PKI": filepath.Join(t.TempDir(), "pki")}
	if r := runBaton(nil, "", "pki", "init", env["BATON_PKI"]); r.code != exitOK {
		t.Fatalf("%+v", r)
	}
	r := runBaton(env, string(backupWithBudget(t, 1<<20)), restoreArgs("-", filepath.Join(t.TempDir(), "copy"))...)
	if r.code != exitUsage || !strings.Contains(r.stderr, "unset BATON_PKI") {
		t.Errorf("%+v", r)
	}
}
