package channels

import (
	"sync"

	"github.com/quic-go/quic-go"
)

const (
	// smallRecordBytes bounds the records that are written without blocking.
	smallRecordBytes = 4 << 10
	// postedBytesPerChannel, times Config.ChannelsMax, bounds the posted records that wait for an end that does not read.
	postedBytesPerChannel = 48
)

var smallRecords = sync.Pool{New: func() any { return new([smallRecordBytes]byte) }}

// recordWriter writes the records of a connection. No record overtakes one that was posted before it.
type recordWriter struct {
	of *Conn
	// turn is full while a goroutine writes one record, so channels take turns. It is no mutex, because virtual time
	// stands still while a goroutine waits for a mutex.
	turn chan struct{}

	mu     sync.Mutex
	posted []byte // records that could not be written at once
}

// write writes the posted records, and then record. It blocks while the other end does not read.
func (w *recordWriter) write(record []byte) error {
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	w.mu.Lock()
	if len(w.posted) > 0 {
		record = append(w.posted, record...)
		w.posted = nil
	}
	w.mu.Unlock()
	if len(record) == 0 {
		return nil
	}
	_, err := w.of.line.Write(record)
	return err
}

// tryWrite writes a small record without blocking, or returns quic.ErrWouldBlock.
func (w *recordWriter) tryWrite(kind byte, id uint32, payload []byte) error {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
	default:
		return quic.ErrWouldBlock
	}
	if 4+RecordHeaderBytes+len(payload) > smallRecordBytes || w.hasPosted() {
		return quic.ErrWouldBlock
	}
	buf := smallRecords.Get().(*[smallRecordBytes]byte)
	defer smallRecords.Put(buf)
	return w.of.line.TryWriteAll(AppendRecord(buf[:0], kind, id, payload))
}

func (w *recordWriter) hasPosted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.posted) > 0
}

// post sends a record that needs no credit, and does not block.
func (w *recordWriter) post(kind byte, id uint32, payload []byte) {
	if w.of.ctx.Err() != nil || w.tryWrite(kind, id, payload) != quic.ErrWouldBlock {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.enqueue(kind, id, payload)
}

// tryPost queues a record if little is queued, or returns quic.ErrWouldBlock.
func (w *recordWriter) tryPost(kind byte, id uint32, payload []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.posted)+len(payload) > RecordDataMax {
		return quic.ErrWouldBlock
	}
	w.enqueue(kind, id, payload)
	return nil
}

// enqueue adds a record to posted. w.mu is held.
func (w *recordWriter) enqueue(kind byte, id uint32, payload []byte) {
	if len(w.posted) == 0 {
		w.of.cfg.Workers.Go(func() { _ = w.write(nil) }) // the reader notices a broken line
	}
	w.posted = AppendRecord(w.posted, kind, id, payload)
	if len(w.posted) > postedBytesPerChannel*w.of.cfg.ChannelsMax {
		w.of.cancel()
	}
}
