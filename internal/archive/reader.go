package archive

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store"
)

// segmentsAhead is how many segments are fetched at once. Most are small, so a bucket's latency would set the pace.
const segmentsAhead = 8

// Reader reads the content of an archive. Its methods fail with SNAPSHOT_BAD for a file that is damaged, or is not what its
// name says, and with WRONG_VERSION for a file of a newer build. Each error names the file.
type Reader struct {
	Target backup.Target
	Keys   []backup.PrivateKey
	// OnRead, if set, is told the number of bytes that were read and used, one call at a time. Its error ends the work.
	OnRead func(bytes int64) error
}

// read calls use with the decrypted content of a file.
func (r *Reader) read(ctx context.Context, f File, onRead func(int64) error, use func(io.Reader) error) error {
	content, _, err := r.Target.Open(ctx, f.Name())
	if err != nil {
		return fmt.Errorf(
			"cannot read %s in %v: %w; if the retention has just deleted that file, run the command again",
			f.Name(),
			r.Target,
			err,
		)
	}
	defer content.Close()
	source := &watchedReader{ctx: ctx, r: content, onRead: onRead}
	err = backup.Read(source, r.Keys, func(_ backup.Info, plain io.Reader) error { return use(plain) })
	switch {
	case source.err != nil: // the file itself may be intact
		return fmt.Errorf("cannot read %s in %v: %w", f.Name(), r.Target, source.err)
	case err != nil:
		return errInFile(f, err)
	}
	return nil
}

func errInFile(f File, err error) error {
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

func (r *Reader) readSegment(ctx context.Context, f File) (s *fsm.Segment, err error) {
	err = r.read(ctx, f, nil, func(content io.Reader) (err error) {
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

// eachSegment calls visit with each segment, in order, until it fails or returns false.
func (r *Reader) eachSegment(ctx context.Context, files []File, visit func(File, *fsm.Segment) (more bool, err error)) error {
	type fetched struct {
		segment *fsm.Segment
		err     error
	}
	var fetchers sync.WaitGroup
	defer fetchers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var queue []chan fetched
	for i, f := range files {
		for len(queue) < min(segmentsAhead, len(files)-i) {
			file, result := files[i+len(queue)], make(chan fetched, 1)
			queue = append(queue, result)
			fetchers.Go(func() {
				segment, err := r.readSegment(ctx, file)
				result <- fetched{segment, err}
			})
		}
		next := <-queue[0]
		queue = queue[1:]
		if next.err != nil {
			return next.err
		}
		more, err := visit(f, next.segment)
		if err == nil && r.OnRead != nil {
			err = r.OnRead(f.Bytes)
		}
		if err != nil || !more {
			return err
		}
	}
	return nil
}
