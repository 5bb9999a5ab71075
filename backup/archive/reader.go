package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// These constants bound how far eachSegment works ahead of its caller.
const (
	// requestsMax is how many segments are downloaded at once. Most are small, so a bucket's latency would set the pace.
	requestsMax = 128
	// filesAhead is larger, so that the downloads go on while one of them stalls.
	filesAhead = 2048
	// bytesAhead bounds the size of those files. No writer makes a single segment as large.
	bytesAhead = 64 << 20
	// decodedAhead is small, because a file of any size may decompress to 32 MiB.
	decodedAhead = 4
)

// Reader reads the content of an archive. Its methods fail with SNAPSHOT_BAD for a file that is damaged, or is not what its
// name says, and with WRONG_VERSION for a file of a newer build. Each error names the file.
type Reader struct {
	Target backup.Target
	Keys   []backup.PrivateKey
	// OnRead, if set, is told the number of bytes that were read and used, one call at a time. Its error ends the work.
	OnRead func(bytes int64) error
}

// open returns the content of a file. Its request outlasts a short outage, because it is one of many.
func (r *Reader) open(ctx context.Context, f File) (io.ReadCloser, int64, error) {
	content, size, err := r.Target.Open(transfer.Patiently(ctx), f.Name())
	if err != nil {
		return nil, 0, r.errUnreadable(f, err)
	}
	return content, size, nil
}

// errUnreadable is the error for a file that may itself be intact.
func (r *Reader) errUnreadable(f File, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; if the retention has just deleted that file, run the command again", err)
	}
	return fmt.Errorf("cannot read %s in %v: %w", f.Name(), r.Target, err)
}

// decrypt calls use with the plain content of a file.
func (r *Reader) decrypt(f File, content io.Reader, use func(io.Reader) error) error {
	if err := backup.Read(content, r.Keys, func(_ backup.Info, plain io.Reader) error { return use(plain) }); err != nil {
		return errInFile(f, err)
	}
	return nil
}

// read calls use with the plain content of a file, while it arrives.
func (r *Reader) read(ctx context.Context, f File, onRead func(int64) error, use func(io.Reader) error) error {
	content, _, err := r.open(ctx, f)
	if err != nil {
		return err
	}
	defer content.Close()
	source := &watchedReader{ctx: ctx, r: content, onRead: onRead}
	err = r.decrypt(f, source, use)
	if source.err != nil {
		return r.errUnreadable(f, source.err)
	}
	return err
}

func errInFile(f File, err error) error {
	if errors.Is(err, backup.ErrNoKey) { // the file may be whole
		return err
	}
	code := wire.Code_SNAPSHOT_BAD
	if wire.CodeOf(err) == wire.Code_WRONG_VERSION {
		code = wire.Code_WRONG_VERSION
	}
	return wire.Errorf(code, "%s: %s", f.Name(), wire.AsError(err).Message)
}

// watchedReader reports its progress, and records why it has failed.
type watchedReader struct {
	ctx    context.Context
	r      io.Reader
	onRead func(int64) error // may be nil
	err    error
}

func (w *watchedReader) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	if err == nil {
		err = w.ctx.Err()
	}
	if w.onRead != nil && (err == nil || err == io.EOF) {
		if stop := w.onRead(int64(n)); stop != nil {
			err = stop
		}
	}
	if err != nil && err != io.EOF {
		w.err = err
	}
	return n, err
}

// LoadBase reads a base into an empty store.
func (r *Reader) LoadBase(ctx context.Context, f File, into *store.Store) error {
	return r.read(ctx, f, r.OnRead, func(content io.Reader) error {
		if err := fsm.ReadSnapshot(content, into); err != nil {
			return err
		}
		if chain := ChainOf(into.Reader); chain != f.Chain || into.Index() != f.Last {
			return wire.Errorf(
				wire.Code_SNAPSHOT_BAD,
				"it has another content than its name says: index %d of the chain %v",
				into.Index(),
				chain,
			)
		}
		return nil
	})
}

// download returns the content of a segment's file. It reads no more than the listed size, if that is known.
func (r *Reader) download(ctx context.Context, f File) ([]byte, error) {
	content, size, err := r.open(ctx, f)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	limit := min(cmp.Or(f.Bytes, bytesAhead), bytesAhead)
	var file bytes.Buffer
	file.Grow(int(min(size, limit)) + bytes.MinRead)
	if _, err := file.ReadFrom(io.LimitReader(content, limit+1)); err != nil {
		return nil, r.errUnreadable(f, err)
	}
	if int64(file.Len()) > limit {
		return nil, wire.Errorf(wire.Code_SNAPSHOT_BAD, "%s: it has more than %d bytes", f.Name(), limit)
	}
	return file.Bytes(), nil
}

func (r *Reader) decodeSegment(f File, file []byte) (s *fsm.Segment, err error) {
	err = r.decrypt(f, bytes.NewReader(file), func(content io.Reader) (err error) {
		s, err = fsm.ReadSegment(content)
		if err != nil {
			return err
		}
		if s.Begin.GetChain() != f.Chain.String() || s.Begin.GetFirst() != f.First || s.End.GetLast() != f.Last {
			return wire.Errorf(wire.Code_SNAPSHOT_BAD, "it has another content than its name says: the entries %d to %d of the chain %s",
				s.Begin.GetFirst(), s.End.GetLast(), s.Begin.GetChain())
		}
		return nil
	})
	return s, err
}

// fetch is a segment on its way through a fetcher. err is that of either step.
type fetch struct {
	file                File
	content             []byte
	segment             *fsm.Segment
	err                 error
	downloaded, decoded chan struct{} // closed after that step
}

// fetcher downloads and decodes segments, each in the order in which they are sent to it.
type fetcher struct {
	downloads, decodes chan *fetch
	cancel             context.CancelFunc
	workers            sync.WaitGroup
}

// startFetcher starts a fetcher for a number of files. The caller must stop it.
func (r *Reader) startFetcher(ctx context.Context, files int) *fetcher {
	ctx, cancel := context.WithCancel(ctx)
	p := &fetcher{downloads: make(chan *fetch, filesAhead), decodes: make(chan *fetch, decodedAhead), cancel: cancel}
	for range min(files, requestsMax) {
		p.workers.Go(func() {
			for f := range p.downloads {
				if f.err = ctx.Err(); f.err == nil {
					f.content, f.err = r.download(ctx, f.file)
				}
				close(f.downloaded)
			}
		})
	}
	for range decodedAhead {
		p.workers.Go(func() {
			for f := range p.decodes {
				<-f.downloaded
				if f.err == nil {
					f.segment, f.err = r.decodeSegment(f.file, f.content)
				}
				close(f.decoded)
			}
		})
	}
	return p
}

func (p *fetcher) stop() {
	p.cancel()
	close(p.downloads)
	close(p.decodes)
	p.workers.Wait()
}

// eachSegment calls visit with each segment, in order, until it fails or returns false. It downloads the later segments
// meanwhile. The error of a later segment is returned only in its turn.
func (r *Reader) eachSegment(ctx context.Context, files []File, visit func(File, *fsm.Segment) (more bool, err error)) error {
	fetcher := r.startFetcher(ctx, len(files))
	defer fetcher.stop()
	var queue []*fetch // of the files from i on
	var queuedBytes int64
	decoding := 0 // the number of fetches in queue that were sent to be decoded
	for i, f := range files {
		for _, file := range files[i+len(queue):] {
			if len(queue) == filesAhead || len(queue) > 0 && queuedBytes+file.Bytes > bytesAhead {
				break
			}
			next := &fetch{file: file, downloaded: make(chan struct{}), decoded: make(chan struct{})}
			queue = append(queue, next)
			queuedBytes += file.Bytes
			fetcher.downloads <- next
		}
		for ; decoding < min(decodedAhead, len(queue)); decoding++ {
			fetcher.decodes <- queue[decoding]
		}
		head := queue[0]
		<-head.decoded
		queue[0] = nil // so that the segment can be freed
		queue = queue[1:]
		queuedBytes -= f.Bytes
		decoding--
		if err := cmp.Or(head.err, ctx.Err()); err != nil {
			return err
		}
		more, err := visit(f, head.segment)
		if err == nil && r.OnRead != nil {
			err = r.OnRead(f.Bytes)
		}
		if err != nil || !more {
			return err
		}
	}
	return nil
}
