package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/wire"
)

// An upload has at most 10,000 parts, and the size of a backup is not known in advance. So the parts begin small, and
// double after each partsOfOneSize. That suffices for 968 GiB.
const (
	firstPartBytes = 16 << 20
	partsOfOneSize = 2000
)

const (
	// promptBytesMax is the size up to which an upload is too small to linger in buffers.
	promptBytesMax = 256 << 10
	// abortTimeout bounds the removal of an upload that has failed.
	abortTimeout = 5 * time.Second
)

// Put implements [backup.Target]. It sends one part at a time, with a checksum that the store verifies. The parts of
// the first 31 GiB have 16 MiB.
func (b *Bucket) Put(ctx context.Context, name string, data io.Reader) error {
	parts := partReader{r: data}
	first, err := parts.next()
	if err != nil {
		return err
	}
	if len(first) < firstPartBytes {
		return b.putWhole(ctx, b.keyOf(name), first)
	}
	u := multipartUpload{bucket: b, key: b.keyOf(name)}
	if err := u.begin(ctx); err != nil {
		return err
	}
	if err = u.sendAll(transfer.Patiently(ctx), first, &parts); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = b.abort(ctx, u.key, u.id) // if this fails too, RemovePartial finds the upload
	}
	return err
}

func (b *Bucket) putOptions() (options minio.PutObjectOptions) {
	switch b.options.SSE {
	case wire.SSEStoreKey:
		options.ServerSideEncryption = encrypt.NewSSE()
	case wire.SSEKMS:
		options.ServerSideEncryption, _ = encrypt.NewSSEKMS(b.options.SSEKey, nil) // only a context can be invalid
	}
	return options
}

func timeoutsFor(content []byte) transfer.Timeouts {
	if len(content) > promptBytesMax {
		return transfer.Buffered
	}
	return transfer.Prompt
}

// putWhole stores an object with one request. Before it repeats that request, it looks whether only the response was
// lost: on some stores, an overwrite that breaks off deletes the object.
func (b *Bucket) putWhole(ctx context.Context, key string, content []byte) error {
	sum := md5.Sum(content)
	wasSent := false
	return b.retry(ctx, timeoutsFor(content), func(ctx context.Context, client minio.Core) error {
		if wasSent {
			stored, err := b.find(client, key)
			if err != nil || strings.Trim(stored.ETag, `"`) == hex.EncodeToString(sum[:]) {
				return err
			}
		}
		wasSent = true
		encoded := base64.StdEncoding.EncodeToString(sum[:])
		_, err := client.PutObject(ctx, b.name, key, bytes.NewReader(content), int64(len(content)), encoded, "", b.putOptions())
		return err
	})
}

// find returns the object with a key, or the zero value. It uses a listing, so that it needs no permission to read.
func (b *Bucket) find(client minio.Core, key string) (minio.ObjectInfo, error) {
	page, err := client.ListObjectsV2(b.name, key, "", "", "/", 0)
	for _, object := range page.Contents {
		if object.Key == key {
			return object, err
		}
	}
	return minio.ObjectInfo{}, err
}

// abort deletes a multipart upload. A missing upload is not an error.
func (b *Bucket) abort(ctx context.Context, key, id string) error {
	err := b.retry(ctx, transfer.Prompt, func(ctx context.Context, client minio.Core) error {
		return client.AbortMultipartUpload(ctx, b.name, key, id)
	})
	if isUnknownUpload(err) {
		return nil
	}
	return err
}

func isUnknownUpload(err error) bool {
	var response minio.ErrorResponse
	return errors.As(err, &response) && response.Code == minio.NoSuchUpload
}

// multipartUpload stores an object in parts. It repeats only the part that has failed.
type multipartUpload struct {
	bucket  *Bucket
	key, id string
	sent    []minio.CompletePart
	bytes   int64
}

func (u *multipartUpload) begin(ctx context.Context) error {
	return u.bucket.retry(ctx, transfer.Prompt, func(ctx context.Context, client minio.Core) (err error) {
		u.id, err = client.NewMultipartUpload(ctx, u.bucket.name, u.key, u.bucket.putOptions())
		return err
	})
}

// sendAll sends part and the rest, and completes the upload.
func (u *multipartUpload) sendAll(ctx context.Context, part []byte, rest *partReader) (err error) {
	for len(part) > 0 {
		if err := u.sendPart(ctx, part); err != nil {
			return err
		}
		if part, err = rest.next(); err != nil {
			return err
		}
	}
	return u.complete(ctx)
}

func (u *multipartUpload) sendPart(ctx context.Context, part []byte) error {
	sum := md5.Sum(part)
	options := minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum[:])}
	number, size := len(u.sent)+1, int64(len(part))
	return u.bucket.retry(ctx, timeoutsFor(part), func(ctx context.Context, client minio.Core) error {
		stored, err := client.PutObjectPart(ctx, u.bucket.name, u.key, u.id, number, bytes.NewReader(part), size, options)
		if err == nil {
			u.sent = append(u.sent, minio.CompletePart{PartNumber: number, ETag: stored.ETag})
			u.bytes += size
		}
		return err
	})
}

func (u *multipartUpload) complete(ctx context.Context) error {
	return u.bucket.retry(ctx, transfer.Buffered, func(ctx context.Context, client minio.Core) error {
		_, err := client.CompleteMultipartUpload(ctx, u.bucket.name, u.key, u.id, u.sent, minio.PutObjectOptions{})
		if !isUnknownUpload(err) {
			return err
		}
		// An earlier attempt may have completed the upload, and lost its response.
		stored, findErr := u.bucket.find(client, u.key)
		if findErr != nil || stored.Size == u.bytes {
			return findErr
		}
		return err
	})
}

// partReader cuts a stream into the parts of an upload.
type partReader struct {
	r     io.Reader
	parts int // that next has returned
}

// next returns the next part, which is empty at the end of the stream. Each part has its own buffer, because the transport
// may still be reading the body of a request that has failed.
func (p *partReader) next() ([]byte, error) {
	size := firstPartBytes << (p.parts / partsOfOneSize)
	var part bytes.Buffer
	if p.parts > 0 { // most files are small, and have only one part
		part.Grow(size + bytes.MinRead)
	}
	p.parts++
	_, err := part.ReadFrom(io.LimitReader(p.r, int64(size)))
	return part.Bytes(), err
}
