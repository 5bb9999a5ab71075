// Package backup encrypts and stores the backups that a cluster writes; see
// server.Backups. [Folder] stores them in a directory. The subpackage s3 stores them in a bucket,
// and is separate so that only the programs that need it link an S3 client. The package is not a stable API.
package backup

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"time"
)

// Target is a flat set of files that holds backups. Its methods must be safe for concurrent use. An error wraps
// [io/fs.ErrPermission] if the target has denied the request.
//
// No request has a total time limit. A node gives up on a request that has been silent for a minute. For a Target of
// your own, only the reads of Put's data count as progress.
type Target interface {
	// Put stores data durably under name. List and Open must not see the file before it is complete.
	// If a read of data fails, Put fails and stores nothing.
	Put(ctx context.Context, name string, data io.Reader) error
	// Open returns the content of a file, and its size in bytes. The error for a missing file wraps [io/fs.ErrNotExist].
	Open(ctx context.Context, name string) (io.ReadCloser, int64, error)
	// List returns the sizes in bytes, by name, of the complete files whose names begin with prefix. The prefix begins
	// with [NamePrefix].
	List(ctx context.Context, prefix string) (map[string]int64, error)
	// Remove deletes a file. A missing file is not an error.
	Remove(ctx context.Context, name string) error
	// RemovePartial deletes the remains of each unfinished Put whose name matches.
	RemovePartial(ctx context.Context, match func(name string) bool) error
	// String names the target in the cluster's policy, in its status and in logs. It must not contain secrets.
	String() string
}

// BucketOptions are the parts of a cluster's policy that only a bucket has.
type BucketOptions struct {
	// Region is the bucket's region. Empty: the region that the store names.
	Region string
	// SSE is the server-side encryption that each upload asks for: "AES256" or "aws:kms". Empty: the bucket's default.
	SSE string
	// SSEKey is the id, alias or ARN of the key for "aws:kms". Empty: the store's default key.
	SSEKey string
}

// WithOptions returns a copy of t that has the given options, or t itself if no option is set. It fails unless t has
// the method WithOptions(BucketOptions) Target, as the buckets of package s3 do.
func WithOptions(t Target, options BucketOptions) (Target, error) {
	if options == (BucketOptions{}) {
		return t, nil
	}
	bucket, ok := t.(interface{ WithOptions(BucketOptions) Target })
	if !ok {
		return nil, fmt.Errorf("%v has neither a region nor server-side encryption", t)
	}
	return bucket.WithOptions(options), nil
}

// ProbePrefix begins the names of the small files with which nodes test a target.
const ProbePrefix = NamePrefix + "probe-"

// The name of a backup is NamePrefix, then TIME-CLUSTER-INDEX, then NameSuffix. The file of a cell has
// .CELL.SUM before the suffix.
const (
	NamePrefix = "baton-"
	NameSuffix = ".snap"

	timeLayout = "20060102T150405Z"
)

var namePattern = regexp.MustCompile(
	`^` + NamePrefix + `(\d{8}T\d{6}Z)-([0-9a-f]+)-(\d+)(?:\.([a-z0-9-]+)\.([0-9a-f]{16}))?` + regexp.QuoteMeta(NameSuffix) + `$`,
)

// Info describes a backup by the parts of its name.
type Info struct {
	// Time is in whole seconds. The backup has every write that was acknowledged before it.
	Time time.Time `json:"time"`
	// ClusterID is hexadecimal.
	ClusterID string `json:"cluster_id"`
	// Index is a log index that the backup includes. It orders the backups of one cluster, even if
	// a clock was wrong.
	Index uint64 `json:"index"`
	// Cell is the name of the cell whose state the file has; empty if the cluster has never had a second cell.
	Cell string `json:"cell,omitempty"`
	// Sum is a checksum of the cell and its slots; see [Set.IsComplete].
	Sum uint64 `json:"-"`
	// Bytes is the size of the file. [ParseName] does not set it.
	Bytes int64 `json:"bytes"`
}

// Name returns the backup's file name.
func (i Info) Name() string {
	name := fmt.Sprintf("%s%s-%s-%d", NamePrefix, i.Time.UTC().Format(timeLayout), i.ClusterID, i.Index)
	if i.Cell != "" {
		name += fmt.Sprintf(".%s.%016x", i.Cell, i.Sum)
	}
	return name + NameSuffix
}

// ParseName is the inverse of [Info.Name]. ok is false for the name of any other file.
func ParseName(name string) (info Info, ok bool) {
	m := namePattern.FindStringSubmatch(name)
	if m == nil {
		return Info{}, false
	}
	at, timeErr := time.Parse(timeLayout, m[1])
	index, indexErr := strconv.ParseUint(m[3], 10, 64)
	sum, _ := strconv.ParseUint(m[5], 16, 64) // 0 without a cell
	info = Info{Time: at, ClusterID: m[2], Index: index, Cell: m[4], Sum: sum}
	return info, timeErr == nil && indexErr == nil && info.Name() == name
}
