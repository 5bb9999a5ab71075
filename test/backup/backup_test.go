// Package backup_test runs continuous backups against real S3 servers and a real Prometheus. A proxy breaks and stalls a
// tenth of the requests to the store.
package backup_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/archiver"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	location = "s3://" + bucket + "/shop"
	sessions = 20
)

func TestBackupsToS3(t *testing.T) {
	if os.Getenv("BATON_BACKUP") == "" {
		t.Skip("needs an S3 server and Prometheus: make test-backup")
	}
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	store := startStore(t)
	target, err := s3.New(location, store.endpoint)
	rig.Must(t, err)
	t.Run("uploads in parts", func(t *testing.T) { testMultipart(ctx, t, store, target) })
	t.Run("names what is missing", func(t *testing.T) { testMissing(ctx, t, store, target) })

	c := newCluster(t, "--set", "backup-to="+location, "--set", "backup-endpoint="+store.endpoint)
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
	var st admin.Status
	rig.Await(t, "the error in the status", func() (err error) {
		if st, err = c.Status(ctx); err == nil && (st.Backup.Error == "" || st.Backup.Last.IsZero()) {
			err = fmt.Errorf("%+v", st.Backup)
		}
		return err
	})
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
	// A lost response to the beginning of the large upload leaves a further upload.
	left.Uploads = slices.DeleteFunc(left.Uploads, func(u minio.ObjectMultipartInfo) bool { return u.Key == "shop/"+name })
	if err != nil || len(left.Uploads) != 1 || left.Uploads[0].Key != "shop/"+running {
		t.Errorf("the unfinished uploads are %+v, %v", left.Uploads, err)
	}
}

func testMissing(ctx context.Context, t *testing.T, store *store, target backup.Target) {
	if _, _, err := target.Open(ctx, backup.NamePrefix+"missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	rig.Must(t, target.Remove(ctx, backup.NamePrefix+"missing"))
	t.Setenv("AWS_REGION", "us-east-1") // so that no request for the region notices the mistake
	mistyped, err := s3.New("s3://mistyped/shop", store.endpoint)
	rig.Must(t, err)
	if err := archiver.CheckWritable(ctx, mistyped, &wire.BackupPolicy{}, ""); err == nil {
		t.Error("a mistyped bucket is accepted")
	}
}

// TestBucketOptions sets a region and server-side encryption, for a key that may not delete.
func TestBucketOptions(t *testing.T) {
	if os.Getenv("BATON_BACKUP") == "" {
		t.Skip("needs an S3 server: make test-backup")
	}
	store := startStore(t)
	store.proxy.deniesDeletion.Store(true)
	c := startEncrypting(t)
	set := []string{
		"settings", "set", "backup-to=" + location, "backup-endpoint=" + store.endpoint, "backup-region=us-east-1", "backup-sse=AES256",
	}
	if err := runBaton(nil, set...); err == nil || !strings.Contains(err.Error(), "retain=forever") {
		t.Fatalf("with a retention: %v", err)
	}
	rig.Must(t, runBaton(nil, append(set, "backup-retain=forever")...))
	openCounters(t, c)
	awaitShipped(t, c)
	rig.Must(t, runBaton(nil, "snapshot", "verify", location, "--backup-endpoint", store.endpoint, "--live"))
	if st, err := c.Status(t.Context()); err != nil || st.Backup.Error != "" || len(st.Backup.Unreachable) > 0 {
		t.Errorf("%+v, %v", st.Backup, err)
	}
	files := 0
	for object := range store.ListObjectsIter(t.Context(), bucket, minio.ListObjectsOptions{Prefix: "shop/" + archive.NamePrefix}) {
		info, err := store.StatObject(t.Context(), bucket, object.Key, minio.StatObjectOptions{})
		if err != nil || info.Metadata.Get("X-Amz-Server-Side-Encryption") != "AES256" {
			t.Errorf("%s has %v, %v", object.Key, info.Metadata, err)
		}
		files++
	}
	if files == 0 {
		t.Error("the bucket has no chain")
	}
}
