// Package backup_test runs continuous backups against a real S3-compatible store and a real Prometheus.
package backup_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"os"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	location = "s3://" + bucket + "/shop"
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

	c := newCluster(t, "--backup-to", location, "--backup-endpoint", store.endpoint)
	var scraped []string
	for i, port := range freePorts(t, len(c.Nodes)) {
		scraped = append(scraped, localcluster.HostPort(port))
		c.Nodes[i].Args = append(c.Nodes[i].Args, "--http", scraped[i])
	}
	rig.Must(t, c.Run(ctx))
	prom := startPrometheus(t, scraped)
	awaitShipped(t, c)
	prom.awaitSeries(t, len(c.Nodes), "baton_backup_target_unreachable == 0")
	prom.awaitSeries(t, 0, `ALERTS{alertname=~"BatonBackup.*"}`)

	store.kill()
	counters := openCounters(t, c)
	prom.awaitSeries(t, 1, "baton_backup_unarchived_age_seconds > 15")
	prom.awaitSeries(t, 1, `ALERTS{alertname="BatonBackupIsBehind"}`)
	st, err := c.Status(ctx)
	if err != nil || st.Backup.Error == "" || st.Backup.Last.IsZero() {
		t.Errorf("the status without a store: %+v, %v", st.Backup, err)
	}
	t.Logf(
		"%d sessions were opened without the store; the alert is raised, and the status has the error %q",
		len(counters),
		st.Backup.Error,
	)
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
	if files, err := target.List(ctx, backup.NamePrefix); err != nil || len(files) != 1 {
		t.Errorf("listed %v, %v", files, err)
	}
	rig.Must(t, target.RemovePartial(ctx, func(name string) bool { return name == abandoned }))
	left, err := store.ListMultipartUploads(ctx, bucket, "", "", "", "", 10)
	if err != nil || len(left.Uploads) != 1 || left.Uploads[0].Key != "shop/"+running {
		t.Errorf("the unfinished uploads are %+v, %v", left.Uploads, err)
	}
}
