package cli

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
)

// TestBackupsToAFolder: a scheduled backup is listed, is reported by "status", and is restored
// without any file of its cluster.
func TestBackupsToAFolder(t *testing.T) {
	t.Parallel()
	dir, ctx := t.TempDir(), t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node, err := server.Open(ctx, server.Config{Backups: &server.Backups{To: backup.Folder(dir), Every: time.Second}})
	check(err)
	defer node.Close()
	client, err := baton.Dial(ctx, node.ClientConfig())
	check(err)
	defer client.Close()
	_, err = client.Open(ctx, baton.OpenOptions{ID: "alice"})
	check(err)
	opened := time.Now()

	d := &disaster{t: t}
	status := []string{"status", "--addr", node.MgmtAddr(), "--pki", node.ClientConfig().PKI}
	for last := (time.Time{}); !last.After(opened); time.Sleep(50 * time.Millisecond) {
		st := d.run(exitOK, append(status, "--json")...).fields(t)["backup"].(map[string]any)
		if st["error"] != nil || time.Since(opened) > time.Minute {
			t.Fatalf("no backup: %v", st)
		}
		text, _ := st["last"].(string)
		last, _ = time.Parse(time.RFC3339, text)
	}
	if out := d.run(exitOK, status...).stdout; !strings.Contains(out, "backups every 1s to "+dir+", the newest ") {
		t.Errorf("status:\n%s", out)
	}
	check(node.Close())

	newest, err := backup.Newest(ctx, backup.Folder(dir))
	check(err)
	if out := d.run(exitOK, "snapshot", "list", dir).stdout; !strings.HasSuffix(out, newest.Name()+"\n") {
		t.Errorf("the list does not end with %s:\n%s", newest.Name(), out)
	}
	data := filepath.Join(t.TempDir(), "n1")
	restored := d.run(exitOK, "snapshot", "restore", dir, "--init", "--name", "n1", "--data", data, "--mgmt-addr", "127.0.0.1:7401", "--json").fields(t)
	if d.number(restored, "sessions") != 1 || !server.Enrolled(filepath.Join(data, "pki"), "n1") {
		t.Errorf("restored %v", restored)
	}
}

func TestInvalidBackupSettings(t *testing.T) {
	const password = "hunter2"
	for _, flags := range []string{
		"--backup-to d --backup-every 1ms", "--backup-to d --backup-keep 0", "--backup-to d --backup-timeout 0",
		"--backup-to s3://", "--backup-to https://store/bucket", "--backup-to s3://key:" + password + "@bucket",
		"--backup-to s3://bucket --backup-endpoint store:9000", "--backup-to s3://bucket --backup-endpoint https://key:" + password + "@store",
	} {
		r := runBaton(nil, "", strings.Fields("start --name n1 --data d --bootstrap-expect 1 "+flags)...)
		if r.code != exitUsage || !strings.Contains(r.stderr, "--backup-") || strings.Contains(r.stderr, password) {
			t.Errorf("%s: exit code %d, %s", flags, r.code, r.stderr)
		}
	}
}
