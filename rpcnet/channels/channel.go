package channels

import (
	"encoding/binary"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// channel implements rpcnet.MuxStream.
type channel struct {
	of     *Conn
	id     uint32
	window int // the other end's initial credit

	mu          sync.Mutex
	changed     sync.Cond
	unread      []byte
	buffer      connlimit.Gauge // of unread
	consumed    int             // bytes that were read, and that the other end has no credit for yet
	credit      int64           // bytes that this end may send
	interrupted bool            // see SetReadDeadline
	peerEnded   bool
	readToEnd   bool
	closed      bool // RecordEnd was sent
	aborted     bool
}

func newChannel(of *Conn, id uint32, credit int64, window int) *channel {
	c := &channel{of: of, id: id, credit: credit, window: window}
	c.changed.L = &c.mu
	return c
}

// update runs f under the mutex, wakes Read and Write, and frees the channel if it is over.
func (c *channel) update(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	c.changed.Broadcast()
	c.freeIfOver()
}

// freeIfOver gives up the channel's place. A node keeps it until rpcnet is done with both directions, so a client gains
// nothing by ending channels quickly.
func (c *channel) freeIfOver() {
	isInputOver := c.readToEnd
	if c.of.isClient {
		isInputOver = c.peerEnded
	}
	if c.closed && isInputOver {
		c.of.remove(c.id)
	}
}

// deliver adds bytes from the other end. It reports false if they exceed the other end's credit.
func (c *channel) deliver(b []byte) (ok bool) {
	c.update(func() {
		if ok = c.consumed+len(c.unread)+len(b) <= c.window || c.aborted; ok && !c.aborted && !c.peerEnded {
			grows := len(c.unread)+len(b) > cap(c.unread)
			c.unread = append(c.unread, b...)
			if grows {
				c.buffer.Set(c.of.cfg.Holding, cap(c.unread))
			}
		}
	})
	return ok
}

func (c *channel) freeBuffer() {
	c.unread = nil
	c.buffer.Set(c.of.cfg.Holding, 0)
}

func (c *channel) endByPeer()         { c.update(func() { c.peerEnded = true }) }
func (c *channel) addCredit(n uint32) { c.update(func() { c.credit += int64(n) }) }

func (c *channel) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.unread) == 0 && !c.peerEnded && !c.aborted && !c.interrupted {
		c.changed.Wait()
	}
	switch {
	case c.interrupted:
		return 0, os.ErrDeadlineExceeded
	case len(c.unread) == 0:
		c.readToEnd = true
		c.freeIfOver()
		if c.aborted {
			return 0, net.ErrClosed
		}
		return 0, io.EOF
	}
	n := copy(b, c.unread)
	if c.unread = c.unread[n:]; len(c.unread) == 0 {
		c.freeBuffer()
	}
	if c.consumed += n; c.consumed >= c.window/2 {
		c.of.out.post(RecordCredit, c.id, binary.BigEndian.AppendUint32(nil, uint32(c.consumed)))
		c.consumed = 0
	}
	return n, nil
}

// ReadByte makes a channel an io.ByteReader: its reads are from memory.
func (c *channel) ReadByte() (byte, error) {
	var b [1]byte
	_, err := c.Read(b[:])
	return b[0], err
}

// SetReadDeadline supports only two values: any non-zero time interrupts Read at once, and the zero time clears the
// interruption.
func (c *channel) SetReadDeadline(t time.Time) error {
	c.update(func() { c.interrupted = !t.IsZero() })
	return nil
}

// Write blocks while the channel has no credit. It discards b if the other end has ended the channel.
func (c *channel) Write(b []byte) (sent int, err error) {
	var record []byte
	for sent < len(b) {
		n, err := c.awaitCredit(c.nextRecordBytes(sent, len(b)))
		if err != nil {
			return sent, err
		}
		if n == 0 {
			break
		}
		record = AppendRecord(record[:0], RecordData, c.id, b[sent:sent+n])
		if c.of.isClient && c.of.isPart(n) {
			c.of.life.unconfirmedParts.Add(1)
			record = AppendRecord(record, RecordPing, afterPart, nil)
		}
		if err := c.of.out.write(record); err != nil {
			return sent, err
		}
		sent += n
	}
	return len(b), nil
}

// nextRecordBytes returns how much of a Write goes into its next record.
func (c *channel) nextRecordBytes(sent, total int) int {
	switch {
	case !c.of.cfg.IsWebSocket:
		return min(total-sent, RecordDataMax)
	case sent == 0 && total > partBytes:
		return firstPartBytes
	}
	return min(total-sent, partBytes)
}

// awaitCredit takes 1 to want bytes of credit. It returns 0 if the other end has ended the channel.
func (c *channel) awaitCredit(want int) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.credit == 0 && !c.peerEnded && !c.closed {
		c.changed.Wait()
	}
	switch {
	case c.closed:
		return 0, net.ErrClosed
	case c.peerEnded:
		return 0, nil
	}
	n := min(c.credit, int64(want))
	c.credit -= n
	return int(n), nil
}

// TryWriteAll writes a few bytes without blocking, or returns quic.ErrWouldBlock.
func (c *channel) TryWriteAll(b []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return net.ErrClosed
	case c.peerEnded || len(b) == 0:
		return nil
	case int64(len(b)) > c.credit:
		return quic.ErrWouldBlock
	}
	err := c.of.out.tryWrite(RecordData, c.id, b)
	if err == quic.ErrWouldBlock && c.of.isClient { // a client that leaves drops its backlog, which may hold its last acknowledgement
		err = c.of.out.tryPost(RecordData, c.id, b)
	}
	if err == nil {
		c.credit -= int64(len(b))
	}
	return err
}

// Close sends RecordEnd after the last Write. It does not block.
func (c *channel) Close() error {
	c.update(c.sendEnd)
	return nil
}

func (c *channel) sendEnd() {
	if !c.closed {
		c.closed = true
		c.of.out.post(RecordEnd, c.id, nil)
	}
}

// CancelRead discards what has arrived, and all further data.
func (c *channel) CancelRead(quic.StreamErrorCode) {
	c.update(func() {
		c.aborted = true
		c.freeBuffer()
	})
}

// CancelWrite aborts the channel in both directions.
func (c *channel) CancelWrite(code quic.StreamErrorCode) {
	c.CancelRead(code)
	c.update(c.sendEnd)
}
