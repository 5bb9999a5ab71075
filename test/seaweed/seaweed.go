// Package seaweed sets up SeaweedFS as an S3 store on loopback. test/backup/setup.sh installs its program, weed.
package seaweed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/baton-cluster/baton/lab/localcluster"
)

const (
	// AccessKey and SecretKey are the credentials that the store requires.
	AccessKey, SecretKey = "test-key", "test-secret"
	// Ports is how many ports the store needs.
	Ports = 8
)

// Prepare writes the store's configuration into dir, and returns the arguments for weed. S3 is at the first port.
func Prepare(dir string, ports [Ports]int) (args []string, err error) {
	users := filepath.Join(dir, "users.json")
	args = []string{
		"server", "-dir=" + dir, "-ip=" + localcluster.Host, "-s3", "-s3.config=" + users, "-s3.port.iceberg=0", "-master.telemetry=false",
		"-master.electionTimeout=1s", "-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=100MiB",
		"-filer.localSocket=" + filepath.Join(dir, "filer.sock"), "-s3.localSocket=" + filepath.Join(dir, "s3.sock"),
	}
	for i, part := range []string{"s3", "master", "volume", "filer"} {
		args = append(args, fmt.Sprintf("-%s.port=%d", part, ports[2*i]), fmt.Sprintf("-%s.port.grpc=%d", part, ports[2*i+1]))
	}
	return args, os.WriteFile(users, fmt.Appendf(
		nil,
		`{"identities": [{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin", "Read", "Write", "List"]}]}`,
		AccessKey,
		SecretKey,
	), 0o600)
}

// NewClient returns a client of the store at addr, which is a host and a port.
func NewClient(addr string) (*minio.Client, error) {
	return minio.New(addr, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), MaxRetries: 1})
}

// MakeBucket makes a bucket, and writes the object "probe" into it. Call it again until the store has started.
func MakeBucket(ctx context.Context, client *minio.Client, bucket string) error {
	made := client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	if _, err := client.PutObject(ctx, bucket, "probe", strings.NewReader("x"), 1, minio.PutObjectOptions{}); err != nil {
		return fmt.Errorf("%w; making the bucket: %v", err, made)
	}
	return nil
}
