package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"

	"github.com/minio/minio-go/v7"
)

// An upload has at most 10,000 parts, and the size of a backup is not known in advance. So the parts begin small, and
// double after each partsOfOneSize. That suffices for 968 GiB.
const (
	firstPartBytes = 16 << 20
	partsOfOneSize = 2000
)

// Put implements [backup.Target]. It sends one part at a time, with a checksum that the store verifies. The parts of
// the first 31 GiB have 16 MiB.
func (b *Bucket) Put(ctx context.Context, name string, data io.Reader) error {
	if small, ok := data.(*bytes.Reader); ok && small.Len() < firstPartBytes { // it needs no buffer
		return b.putWhole(ctx, name, small)
	}
	parts := partReader{r: data}
	first, err := parts.next()
	if err != nil {
		return err
	}
	core, key := minio.Core{Client: b.client}, b.prefix+name
	if len(first) < firstPartBytes {
		return b.putWhole(ctx, name, bytes.NewReader(first))
	}
	upload, err := core.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	var sent []minio.CompletePart
	for part := first; len(part) > 0; {
		sum := md5.Sum(part)
		options := minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum[:])}
		stored, err := core.PutObjectPart(ctx, b.name, key, upload, len(sent)+1, bytes.NewReader(part), int64(len(part)), options)
		if err == nil {
			part, err = parts.next()
		}
		if err != nil {
			_ = core.AbortMultipartUpload(ctx, b.name, key, upload) // if this fails too, RemovePartial finds the upload
			return err
		}
		sent = append(sent, minio.CompletePart{PartNumber: len(sent) + 1, ETag: stored.ETag})
	}
	_, err = core.CompleteMultipartUpload(ctx, b.name, key, upload, sent, minio.PutObjectOptions{})
	return err
}

func (b *Bucket) putWhole(ctx context.Context, name string, data *bytes.Reader) error {
	_, err := b.client.PutObject(ctx, b.name, b.prefix+name, data, int64(data.Len()), minio.PutObjectOptions{SendContentMd5: true})
	return err
}

// partReader cuts a stream into the parts of an upload.
type partReader struct {
	r     io.Reader
	parts int // that next has returned
	buf   []byte
}

// next returns the next part, which is valid until the next call. It is empty at the end of the stream.
func (p *partReader) next() ([]byte, error) {
	if size := firstPartBytes << (p.parts / partsOfOneSize); size > len(p.buf) {
		p.buf = make([]byte, size)
	}
	p.parts++
	filled := 0
	for filled < len(p.buf) { // io.ReadFull would not tell the end of the stream from its failure with io.ErrUnexpectedEOF
		n, err := p.r.Read(p.buf[filled:])
		filled += n
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return p.buf[:filled], nil
}
