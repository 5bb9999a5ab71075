package channels

import (
	"bufio"
	"io"
	"runtime"
	"sync"

	"github.com/quic-go/quic-go"
)

// Line is the stream of bytes below a Conn. Each write has whole records, and no two writes are concurrent. Close
// interrupts Read and Write.
type Line interface {
	io.ReadWriteCloser
	// TryWriteAll writes all of b without blocking or, with quic.ErrWouldBlock, nothing.
	TryWriteAll(b []byte) error
}

// batchBytes is how much a batchingLine buffers before Write blocks.
const batchBytes = 32 << 10

// batchingLine is a Line over a connection whose writes may block. Records that arrive during one write share the next.
type batchingLine struct {
	io.Reader
	io.Closer
	to      io.Writer
	workers *sync.WaitGroup

	mu           sync.Mutex
	changed      sync.Cond
	batch, spare []byte
	isWriting    bool // a goroutine runs writeBatches
	err          error
}

// NewLine returns a Line that reads and writes conn. Its Close closes socket, the connection below conn, because TLS and
// WebSockets would wait for the other end.
func NewLine(conn io.ReadWriter, socket io.Closer, workers *sync.WaitGroup) Line {
	l := &batchingLine{Reader: bufio.NewReader(conn), Closer: socket, to: conn, workers: workers}
	l.changed.L = &l.mu
	return l
}

func (l *batchingLine) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.batch) >= batchBytes && l.err == nil {
		l.changed.Wait()
	}
	if l.err != nil {
		return 0, l.err
	}
	l.batch = append(l.batch, b...)
	if !l.isWriting {
		l.isWriting = true
		l.workers.Go(l.writeBatches)
	}
	return len(b), nil
}

func (l *batchingLine) TryWriteAll(b []byte) error {
	l.mu.Lock()
	isFull := len(l.batch) >= batchBytes
	l.mu.Unlock()
	if isFull {
		return quic.ErrWouldBlock
	}
	_, err := l.Write(b)
	return err
}

func (l *batchingLine) writeBatches() {
	runtime.Gosched() // other runnable goroutines can add their records
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.batch) > 0 && l.err == nil {
		l.batch, l.spare = l.spare[:0], l.batch
		l.changed.Broadcast()
		l.mu.Unlock()
		_, err := l.to.Write(l.spare)
		l.mu.Lock()
		l.err = err
	}
	l.isWriting = false
	l.changed.Broadcast()
}
