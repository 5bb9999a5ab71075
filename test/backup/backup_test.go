// Package backup_test runs scheduled backups against a real S3-compatible store and a real Prometheus.
package backup_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	location = "s3://" + bucket + "/shop"
	every    = 2 * time.Second
	keep     = 3
	sessions = 20
)

func TestBackupsToS3(t *testing.T) {
	if os.Getenv("BATON_BACKUP") == "" {
		t.Skip("needs SeaweedFS and Prometheus: make test-backup")
	}
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	store := startStore(t)
	target, err := s3.New(location, store.endpoint)
	rig.Must(t, err)
	t.Run("uploads in parts", func(t *testing.T) { testMultipart(ctx, t, store, target) })

	c, err := localcluster.New(batonProgram, "", 0)
	rig.Must(t, err)
	defer c.Close()
	var scraped []string
	for i, port := range freePorts(t, len(c.Nodes)) {
		scraped = append(scraped, localcluster.HostPort(port))
		c.Nodes[i].Args = append(c.Nodes[i].Args, "--http", scraped[i],
			"--backup-to", location, "--backup-endpoint", store.endpoint, "--backup-every", every.String(), "--backup-keep", fmt.Sprint(keep))
	}
	rig.Must(t, c.Run(ctx))
	prom := startPrometheus(t, scraped)
	secrets := openSessions(ctx, t, c)

	// The leader dies, and the next leader continues the schedule and the retention.
	first := awaitBackupsAfter(ctx, t, target, time.Now(), 1)
	st, err := c.Status(ctx)
	rig.Must(t, err)
	c.Node(st.Leader).Process.Kill()
	rig.Must(t, c.StartNode(c.Node(st.Leader)))
	last := awaitBackupsAfter(ctx, t, target, first[0].Time, keep)
	for i := 1; i < len(last); i++ {
		if last[i].Time.Sub(last[i-1].Time) < every {
			t.Errorf("two backups in one interval: %v", last)
		}
	}
	rig.Must(t, runBaton(nil, "snapshot", "list", location, "--backup-endpoint", store.endpoint))
	prom.awaitSeries(t, len(c.Nodes), fmt.Sprintf("baton_backup_last_success_timestamp_seconds >= %d", last[0].Time.Unix()))
	prom.awaitSeries(t, 0, `ALERTS{alertname=~"BatonBackup.*", alertstate="firing"}`)

	t.Run("restore", func(t *testing.T) { testRestore(ctx, t, store, secrets) })

	store.kill()
	prom.awaitSeries(t, 1, `ALERTS{alertname="BatonBackupFails", alertstate="firing"}`)
	prom.awaitSeries(t, 1, `ALERTS{alertname="BatonBackupIsOverdue"}`)
	if st, err = c.Status(ctx); err != nil || st.Backup.Error == "" || st.Backup.Last.IsZero() {
		t.Errorf("the status without a store: %+v, %v", st.Backup, err)
	}
	t.Logf("the alert fires, and the status has the error %q", st.Backup.Error)
}

// testMultipart uploads a file of two parts, and removes an abandoned upload.
func testMultipart(ctx context.Context, t *testing.T, store *store, target backup.Target) {
	const name, abandoned, running = backup.NamePrefix + "large", backup.NamePrefix + "abandoned", backup.NamePrefix + "running"
	data := make([]byte, 17<<20)
	_, _ = rand.Read(data)
	rig.Must(t, target.Put(ctx, name, io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))))
	r, size, err := target.Open(ctx, name)
	rig.Must(t, err)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || size != int64(len(data)) || !bytes.Equal(got, data) {
		t.Errorf("read %d of %d bytes, %v", len(got), size, err)
	}
	for _, name := range []string{abandoned, running} {
		_, err := store.NewMultipartUpload(ctx, bucket, "shop/"+name, minio.PutObjectOptions{})
		rig.Must(t, err)
	}
	if files, err := target.List(ctx); err != nil || len(files) != 1 {
		t.Errorf("listed %v, %v", files, err)
	}
	rig.Must(t, target.RemovePartial(ctx, func(name string) bool { return name == abandoned }))
	left, err := store.ListMultipartUploads(ctx, bucket, "", "", "", "", 10)
	if err != nil || len(left.Uploads) != 1 || left.Uploads[0].Key != "shop/"+running {
		t.Errorf("the unfinished uploads are %+v, %v", left.Uploads, err)
	}
}

// openSessions opens sessions whose counters are 1, and returns their secrets by id.
func openSessions(ctx context.Context, t *testing.T, c *localcluster.Cluster) map[string][]byte {
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	secrets := map[string][]byte{}
	for range sessions {
		s, err := client.Open(ctx, baton.OpenOptions{TTL: time.Hour})
		rig.Must(t, err)
		_, _, err = s.Incr(ctx, "n", 1)
		rig.Must(t, err)
		secrets[s.ID()] = s.Secret()
	}
	return secrets
}

// awaitBackupsAfter waits until the target has at most keep backups, of which the last n are later
// than after. It returns these n.
func awaitBackupsAfter(ctx context.Context, t *testing.T, target backup.Target, after time.Time, n int) (list []backup.Info) {
	t.Helper()
	rig.Await(t, "backups", func() (err error) {
		if list, err = backup.List(ctx, target); err != nil || len(list) < n || len(list) > keep || !list[len(list)-n].Time.After(after) {
			return fmt.Errorf("the target has %v, %v", list, err)
		}
		return nil
	})
	return list[len(list)-n:]
}

// testRestore creates a cluster of three from the bucket alone, as after the loss of all machines.
func testRestore(ctx context.Context, t *testing.T, store *store, secrets map[string][]byte) {
	ports, err := localcluster.FindPorts(0)
	rig.Must(t, err)
	dir := t.TempDir()
	flags := func(i int) []string {
		name := fmt.Sprint("n", i+1)
		return []string{"--name", name, "--data", filepath.Join(dir, name), "--mgmt-addr", localcluster.HostPort(ports[i].Mgmt)}
	}
	start := func(i int, args ...string) process {
		args = append(args, "--user-addr", localcluster.HostPort(ports[i].User), "--profile", "local", "--supervise=false")
		return startProcess(t, batonProgram, append(append([]string{"start"}, args...), flags(i)...)...)
	}
	rig.Must(t, runBaton(nil, append([]string{"snapshot", "restore", location, "--backup-endpoint", store.endpoint, "--init"}, flags(0)...)...))
	first := start(0, "--init")
	var token [][]byte
	rig.Await(t, "the join command", func() error {
		out, err := os.ReadFile(first.log)
		if token = regexp.MustCompile(`BATON_JOIN_TOKEN=(\S+)`).FindSubmatch(out); token == nil {
			return fmt.Errorf("%v: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	})
	t.Setenv("BATON_JOIN_TOKEN", string(token[1]))
	addr, pki := localcluster.HostPort(ports[0].Mgmt), filepath.Join(dir, "n1", "pki")
	start(1, "--join", addr)
	start(2, "--join", addr)
	rig.Await(t, "a healthy cluster of three", func() error {
		var st admin.Status
		if err := runBaton(&st, "status", "--addr", addr, "--pki", pki); err != nil || !st.Healthy || st.FailureTolerance != 1 {
			return fmt.Errorf("%s; %v", st.WhyUnhealthy(0), err)
		}
		return nil
	})
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{localcluster.HostPort(ports[0].User)}, PKI: pki})
	rig.Must(t, err)
	defer client.Close()
	for id, secret := range secrets {
		s, err := client.Resume(ctx, id, secret)
		rig.Must(t, err)
		if n, _, err := s.Incr(ctx, "n", 1); err != nil || n != 2 {
			t.Errorf("the counter of %s is %d, %v", id, n, err)
		}
	}
}
