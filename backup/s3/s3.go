// Package s3 stores backups in Amazon S3 or in a compatible store:
//
//	bucket, err := s3.New("s3://backups/shop", "")
//	…
//	config.Backups = &server.Backups{To: bucket}
//
// The package is not a stable API.
package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
)

// Scheme is the beginning of a bucket's URL.
const Scheme = "s3://"

const (
	amazonEndpoint = "https://s3.amazonaws.com"
	// probeFolder holds the files whose names begin with backup.ProbePrefix. On some stores, deleting the last object of
	// a prefix can hide another object that is written at that moment.
	probeFolder = "baton-probes/"
)

// Bucket is a [backup.Target] that consists of the objects directly under one prefix of a bucket.
//
// It retries a request that breaks, stalls, or gets a server error. A download goes on at its offset, an upload at its
// part, and a listing at its page. It gives up when the store has been silent for a minute.
type Bucket struct {
	name   string
	prefix string // empty, or ends with a slash
	// endpoint is the argument of New, and url is the store's.
	endpoint    string
	url         *url.URL
	options     backup.BucketOptions
	credentials *credentials.Credentials
	transport   http.RoundTripper
	// region holds the string for which requests are signed. It is empty until the store has been asked.
	region *atomic.Value
}

var _ backup.Target = (*Bucket)(nil)

// New returns the Bucket for a location of the form s3://BUCKET or s3://BUCKET/PREFIX. It fails only
// if an argument is malformed, and sends no request. The bucket must exist when it is used.
//
// endpoint is the URL of the store, such as https://storage.example.com:9000. Its default is
// AWS_ENDPOINT_URL_S3, then AWS_ENDPOINT_URL, then Amazon S3. The first request is signed for AWS_REGION or
// AWS_DEFAULT_REGION, if one is set. If the store names another region for the bucket, the Bucket follows.
//
// Credentials come from the first source that has any: AWS_ACCESS_KEY_ID with AWS_SECRET_ACCESS_KEY;
// the profile AWS_PROFILE in AWS_SHARED_CREDENTIALS_FILE or ~/.aws/credentials; the role of the pod,
// container or instance. Without credentials no request is sent, and the error says what each source lacks.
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
	transport, err := newTransport(u.Scheme == "https")
	if err == nil {
		_, err = minio.New(u.Host, &minio.Options{Transport: transport}) // it checks the host
	}
	if err != nil {
		return nil, fmt.Errorf("the store's endpoint: %w", err)
	}
	b := Bucket{
		name:        name,
		prefix:      prefix,
		endpoint:    endpoint,
		url:         u,
		credentials: credentials.New(&credentialChain{}),
		transport:   transport,
	}
	return b.withOptions(backup.BucketOptions{}), nil
}

// WithOptions returns a copy of the Bucket with other options; see [backup.WithOptions]. If the options name a region,
// requests fail unless the bucket is in that region.
func (b *Bucket) WithOptions(options backup.BucketOptions) backup.Target {
	return b.withOptions(options)
}

func (b *Bucket) withOptions(options backup.BucketOptions) *Bucket {
	other := *b
	other.options = options
	other.region = new(atomic.Value)
	other.region.Store(cmp.Or(options.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")))
	return &other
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

// folderOf returns what precedes a file's name in the key of its object.
func (b *Bucket) folderOf(name string) string {
	if strings.HasPrefix(name, backup.ProbePrefix) {
		return b.prefix + probeFolder
	}
	return b.prefix
}

func (b *Bucket) keyOf(name string) string { return b.folderOf(name) + name }

// Open implements [backup.Target]. Reads fail once ctx has ended.
func (b *Bucket) Open(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	return transfer.Download(ctx, func(ctx context.Context, offset int64) (body transfer.Body, err error) {
		err = b.attempt(ctx, func(ctx context.Context, client minio.Core) (err error) {
			body, err = b.get(ctx, client, b.keyOf(name), offset)
			return err
		})
		return body, err
	})
}

func (b *Bucket) get(ctx context.Context, client minio.Core, key string, offset int64) (transfer.Body, error) {
	var options minio.GetObjectOptions
	if offset > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	content, info, header, err := client.GetObject(ctx, b.name, key, options)
	if err != nil {
		return transfer.Body{}, err
	}
	body := transfer.Body{ReadCloser: content, Size: info.Size, Version: info.ETag}
	if header.Get("Content-Range") == "" { // a proxy may ignore the range
		if _, err := io.CopyN(io.Discard, content, offset); err != nil {
			return transfer.Body{}, errors.Join(err, content.Close())
		}
	} else if body.Size >= 0 {
		body.Size += offset
	}
	return body, nil
}

// List implements [backup.Target].
func (b *Bucket) List(ctx context.Context, prefix string) (map[string]int64, error) {
	files := map[string]int64{}
	// It goes on with the store's token, because some stores omit or repeat keys after a StartAfter.
	for token := ""; ; ctx = transfer.Patiently(ctx) {
		var page minio.ListBucketV2Result
		err := b.retry(ctx, transfer.Prompt, func(_ context.Context, client minio.Core) (err error) {
			page, err = client.ListObjectsV2(b.name, b.keyOf(prefix), "", token, "/", 0)
			return err
		})
		if err != nil {
			return nil, err
		}
		for _, object := range page.Contents {
			files[strings.TrimPrefix(object.Key, b.folderOf(prefix))] = object.Size
		}
		switch {
		case !page.IsTruncated:
			return files, nil
		case page.NextContinuationToken == token:
			return nil, errRepeatedPage
		}
		token = page.NextContinuationToken
	}
}

var errRepeatedPage = errors.New("the store's listing does not advance")

// Remove implements [backup.Target].
func (b *Bucket) Remove(ctx context.Context, name string) error {
	err := b.retry(ctx, transfer.Prompt, func(ctx context.Context, client minio.Core) error {
		return client.RemoveObject(ctx, b.name, b.keyOf(name), minio.RemoveObjectOptions{})
	})
	if errors.Is(err, fs.ErrNotExist) { // some stores say so, as after a lost response
		return nil
	}
	return err
}

// RemovePartial implements [backup.Target]. It aborts multipart uploads.
func (b *Bucket) RemovePartial(ctx context.Context, match func(name string) bool) error {
	// It lists the uploads of the whole bucket, because MinIO and rclone take a prefix for the key of one object.
	uploads, err := b.listUploads(ctx, "")
	if errors.Is(err, fs.ErrPermission) && b.prefix != "" {
		uploads, err = b.listUploads(ctx, b.prefix+backup.NamePrefix)
	}
	for _, upload := range uploads {
		if name, ok := strings.CutPrefix(upload.Key, b.prefix); ok && strings.HasPrefix(name, backup.NamePrefix) && match(name) {
			err = errors.Join(err, b.abort(ctx, upload.Key, upload.UploadID))
		}
	}
	return err
}

func (b *Bucket) listUploads(ctx context.Context, prefix string) (uploads []minio.ObjectMultipartInfo, err error) {
	for key, id := "", ""; ; {
		var page minio.ListMultipartUploadsResult
		err := b.retry(ctx, transfer.Prompt, func(ctx context.Context, client minio.Core) (err error) {
			page, err = client.ListMultipartUploads(ctx, b.name, prefix, key, id, "", 0)
			return err
		})
		if err != nil {
			return nil, err
		}
		uploads = append(uploads, page.Uploads...)
		switch {
		case !page.IsTruncated:
			return uploads, nil
		case page.NextKeyMarker == key && page.NextUploadIDMarker == id:
			return nil, errRepeatedPage
		}
		key, id = page.NextKeyMarker, page.NextUploadIDMarker
	}
}
