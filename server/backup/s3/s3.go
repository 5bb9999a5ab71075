// Package s3 stores backups in Amazon S3 or in a compatible store:
//
//	bucket, err := s3.New("s3://backups/shop", "")
//	…
//	config.Backups = &server.Backups{To: bucket}
package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/baton-cluster/baton/server/backup"
)

// Scheme is the beginning of a bucket's URL.
const Scheme = "s3://"

const (
	amazonEndpoint = "https://s3.amazonaws.com"
	// requestAttempts is low, because a failed backup is retried as a whole.
	requestAttempts = 3
	// roleTimeout bounds a request for the credentials of a role. Outside of a cloud it gets no response.
	roleTimeout = 5 * time.Second
)

// Bucket is a [backup.Target] that consists of the objects directly under one prefix of a bucket.
type Bucket struct {
	client *minio.Client
	name   string
	prefix string // empty, or ends with a slash
	// endpoint is the argument of New.
	endpoint string
}

var _ backup.Target = (*Bucket)(nil)

// New returns the Bucket for a location of the form s3://BUCKET or s3://BUCKET/PREFIX. It fails only
// if an argument is malformed, and sends no request. The bucket must exist when it is used.
//
// endpoint is the URL of the store, such as https://storage.example.com:9000. Its default is
// AWS_ENDPOINT_URL_S3, then AWS_ENDPOINT_URL, then Amazon S3. The region is AWS_REGION, then
// AWS_DEFAULT_REGION, then the region that the store reports.
//
// Credentials come from the first source that has any: AWS_ACCESS_KEY_ID with AWS_SECRET_ACCESS_KEY;
// the profile AWS_PROFILE in AWS_SHARED_CREDENTIALS_FILE or ~/.aws/credentials; the role of the pod,
// container or instance.
func New(location, endpoint string) (*Bucket, error) {
	path, ok := strings.CutPrefix(location, Scheme)
	name, prefix, _ := strings.Cut(path, "/")
	if !ok || strings.Contains(path, "@") || s3utils.CheckValidBucketNameStrict(name) != nil {
		// Neither error quotes its argument, which may contain a password.
		return nil, errors.New("the bucket's URL must be s3://BUCKET/PREFIX, without credentials")
	}
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	u, err := url.Parse(cmp.Or(endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), amazonEndpoint))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("the store's endpoint must be https://HOST[:PORT] or http://HOST[:PORT], without credentials")
	}
	client, err := minio.New(u.Host, &minio.Options{
		Secure: u.Scheme == "https", Region: cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")), MaxRetries: requestAttempts,
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}, &credentials.IAM{Client: &http.Client{Timeout: roleTimeout}},
		}),
	})
	if err != nil {
		return nil, fmt.Errorf("the store's endpoint: %w", err)
	}
	return &Bucket{client: client, name: name, prefix: prefix, endpoint: endpoint}, nil
}

// Open is [New] in the form of server.Config.OpenBucket.
func Open(location, endpoint string) (backup.Target, error) {
	b, err := New(location, endpoint)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// String returns the location.
func (b *Bucket) String() string {
	return strings.TrimSuffix(Scheme+b.name+"/"+b.prefix, "/")
}

// Endpoint returns the endpoint that New was given, which may be empty.
func (b *Bucket) Endpoint() string { return b.endpoint }

// Open implements [backup.Target]. Reads fail once ctx has ended.
func (b *Bucket) Open(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	body, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	return body, info.Size, err
}

// List implements [backup.Target].
func (b *Bucket) List(ctx context.Context, prefix string) (map[string]int64, error) {
	files := map[string]int64{}
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + prefix}) {
		if object.Err != nil {
			return nil, object.Err
		}
		files[strings.TrimPrefix(object.Key, b.prefix)] = object.Size
	}
	return files, ctx.Err() // the iterator may end early without an error
}

// Remove implements [backup.Target].
func (b *Bucket) Remove(ctx context.Context, name string) error {
	return b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
}

// RemovePartial implements [backup.Target]. It aborts multipart uploads.
func (b *Bucket) RemovePartial(ctx context.Context, match func(name string) bool) (err error) {
	for upload := range b.client.ListIncompleteUploads(ctx, b.name, b.prefix+backup.NamePrefix, true) {
		switch {
		case upload.Err != nil:
			err = errors.Join(err, upload.Err)
		case match(strings.TrimPrefix(upload.Key, b.prefix)):
			err = errors.Join(err, minio.Core{Client: b.client}.AbortMultipartUpload(ctx, b.name, upload.Key, upload.UploadID))
		}
	}
	return err
}
