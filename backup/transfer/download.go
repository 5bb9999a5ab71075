package transfer

import (
	"context"
	"errors"
	"io"
	"sync"
)

// ErrChanged is the error of a download whose file was replaced between two of its requests.
var ErrChanged = errors.New("the file has changed while it was read")

// Body is the response to one request for a file.
type Body struct {
	io.ReadCloser
	// Size is that of the whole file in bytes, or -1 if it is unknown.
	Size int64
	// Version changes with the file's content. It is empty if it is unknown.
	Version string
}

// Source requests a file from an offset on. The request and the reads of its body must fail when ctx ends. Errors are
// judged as [Retry] does.
type Source func(ctx context.Context, offset int64) (Body, error)

// Download returns the content of a file, and its size. If a read fails or stalls, the reader requests the rest of the
// file. The time between two reads does not count as silence. Reads fail once ctx has ended. Close may be called
// while a read is blocked.
func Download(ctx context.Context, source Source) (io.ReadCloser, int64, error) {
	ctx, stop := context.WithCancel(ctx)
	d := &download{ctx: ctx, stop: stop, source: source, size: -1}
	if err := Retry(ctx, Prompt, d.connect); err != nil {
		stop()
		return nil, 0, err
	}
	return d, d.size, nil
}

type download struct {
	ctx    context.Context
	stop   context.CancelFunc
	source Source

	mu      sync.Mutex // held during a read
	size    int64
	version string
	offset  int64
	body    io.ReadCloser // nil between two requests
	cancel  context.CancelFunc
	err     error // of all further reads
}

// connect sends a request. Its body outlives the attempt, and so has a context of its own.
func (d *download) connect(attempt context.Context) error {
	ctx, cancel := context.WithCancel(d.ctx)
	defer context.AfterFunc(attempt, cancel)()
	body, err := d.source(ctx, d.offset)
	if err != nil {
		cancel()
		return err
	}
	d.body, d.cancel = body.ReadCloser, cancel
	if d.offset == 0 && d.size < 0 {
		d.size, d.version = body.Size, body.Version
	}
	hasOtherSize := d.size >= 0 && body.Size >= 0 && body.Size != d.size
	if hasOtherSize || d.version != "" && body.Version != "" && body.Version != d.version {
		d.disconnect()
		return ErrChanged
	}
	return nil
}

func (d *download) disconnect() {
	if d.body != nil {
		_ = d.body.Close()
		d.cancel()
		d.body = nil
	}
}

func (d *download) Read(p []byte) (n int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.err = context.Cause(d.ctx)
	}
	if d.err == nil && d.offset == d.size {
		d.err = io.EOF
	}
	if d.err != nil {
		return 0, d.err
	}
	// An attempt that gets any byte succeeds, so each advance begins a new Retry.
	d.err = Retry(Patiently(d.ctx), Prompt, func(attempt context.Context) (err error) {
		n, err = d.readOnce(attempt, p)
		return err
	})
	return n, d.err
}

func (d *download) readOnce(attempt context.Context, p []byte) (int, error) {
	if d.body == nil {
		if err := d.connect(attempt); err != nil {
			return 0, err
		}
	}
	defer context.AfterFunc(attempt, d.cancel)()
	n, err := d.body.Read(p)
	d.offset += int64(n)
	switch {
	case err == io.EOF && d.offset >= d.size:
		d.size = d.offset
		err = nil
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		d.disconnect()
		if n == 0 {
			return 0, Temporary(err)
		}
	}
	Progress(d.ctx)
	return n, nil
}

func (d *download) Close() error {
	d.stop()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.disconnect()
	return nil
}
