package web

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/net/connlimit"
	"github.com/baton-cluster/baton/rpcnet"
)

// The bytes of a WebSocket are records. A record has its length, a kind, the number of a channel,
// and a payload; numbers have four bytes, big-endian. Each channel is one rpcnet stream.
const (
	// recordData has bytes of the stream. With a number above all earlier ones, it opens a channel.
	recordData = iota
	// recordEnd is the sender's last record of a channel. After the client's end, the node sends no more data.
	recordEnd
	// recordCredit allows the receiver to send as many more bytes as its payload says.
	recordCredit
	// recordPing asks for a sign of life. The node's response has one byte: 1 if it is in contact with a leader.
	recordPing
)

const (
	recordHeaderBytes = 1 + 4 // after the length
	recordDataMax     = partBytesMax - 4 - recordHeaderBytes
	// receiveWindow is a client's initial credit for a channel, and so bounds what the node buffers for it.
	receiveWindow = 64 << 10
	// sendWindow is the node's initial credit. It bounds how long one channel delays the others on a slow network.
	sendWindow = 256 << 10
	// channelsMax bounds the channels of a WebSocket, including those whose streams are still ending.
	channelsMax = rpcnet.StreamsPerPageSession * rpcnet.StreamsPerConnMaxDefault
	// controlBytesMax bounds the records other than data that wait for a client that does not read.
	controlBytesMax = 32 << 10
	// silenceMax is the period in which a client must send something. Each stream's heartbeat makes it do so.
	silenceMax = 4 * heartbeat
)

// channels adapts a WebSocket to rpcnet.MuxConn.
type channels struct {
	*wsConn
	ws        *wsStream
	holding   *connlimit.Holding // of the connection; it counts the buffers of all channels
	hasLeader func() bool
	arrived   chan struct{} // signals that waiting is not empty
	heard     atomic.Bool

	// writeMu is held for one record at a time, so channels take turns.
	writeMu sync.Mutex

	mu       sync.Mutex
	open     map[uint32]*channel
	last     uint32     // the highest number so far
	waiting  []*channel // not yet accepted
	control  []byte     // records that could not be written at once
	flushing bool       // a goroutine writes control
}

func newChannels(ws *wsStream, holding *connlimit.Holding, hasLeader func() bool) *channels {
	return &channels{
		wsConn:    ws.conn,
		ws:        ws,
		holding:   holding,
		hasLeader: hasLeader,
		arrived:   make(chan struct{}, 1),
		open:      map[uint32]*channel{},
	}
}

// AcceptStream returns the next channel that the client opens.
func (cs *channels) AcceptStream(ctx context.Context) (rpcnet.MuxStream, error) {
	for {
		if c := cs.takeWaiting(); c != nil {
			return c, nil
		}
		select {
		case <-cs.arrived:
		case <-cs.ctx.Done():
			return nil, net.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (cs *channels) takeWaiting() (c *channel) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.waiting) > 0 {
		c, cs.waiting[0], cs.waiting = cs.waiting[0], nil, cs.waiting[1:]
	}
	return c
}

// receive passes the client's records on until the WebSocket ends or the client breaks the protocol. It never waits
// for a channel.
func (cs *channels) receive() {
	defer cs.abortAll()
	defer cs.cancel()
	cs.watchSilence()
	small := make([]byte, 0, 128)
	for {
		b, err := rpcnet.ReadFrame(cs.ws, recordHeaderBytes+recordDataMax, small)
		if err != nil || len(b) < recordHeaderBytes || !cs.handleRecord(b[0], binary.BigEndian.Uint32(b[1:]), b[recordHeaderBytes:]) {
			return
		}
		cs.heard.Store(true)
	}
}

// watchSilence ends the WebSocket after a period of silenceMax without a record.
func (cs *channels) watchSilence() {
	time.AfterFunc(silenceMax, func() {
		if cs.heard.Swap(false) && cs.ctx.Err() == nil {
			cs.watchSilence()
		} else {
			cs.cancel()
		}
	})
}

// handleRecord reports whether the record is valid.
func (cs *channels) handleRecord(kind byte, id uint32, payload []byte) bool {
	if kind == recordPing {
		state := []byte{0}
		if cs.hasLeader() {
			state[0] = 1
		}
		cs.post(recordPing, id, state)
		return true
	}
	c, refused := cs.findOrOpen(id, kind == recordData)
	switch {
	case refused:
		cs.post(recordEnd, id, nil)
	case c == nil: // it has ended here while the record was on its way
	case kind == recordData:
		return c.deliver(payload)
	case kind == recordEnd:
		c.endByClient()
	case kind == recordCredit && len(payload) == 4:
		c.addCredit(binary.BigEndian.Uint32(payload))
	}
	return true
}

func (cs *channels) findOrOpen(id uint32, opens bool) (c *channel, refused bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !opens || id <= cs.last {
		return cs.open[id], false
	}
	cs.last = id
	if len(cs.open) >= channelsMax {
		return nil, true
	}
	c = newChannel(cs, id)
	cs.open[id], cs.waiting = c, append(cs.waiting, c)
	select {
	case cs.arrived <- struct{}{}:
	default:
	}
	return c, false
}

func (cs *channels) remove(id uint32) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, id)
}

func (cs *channels) abortAll() {
	cs.mu.Lock()
	open := cs.open
	cs.open = nil
	cs.mu.Unlock()
	for _, c := range open {
		c.CancelRead(0)
	}
}

func appendRecord(b []byte, kind byte, id uint32, payload []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(recordHeaderBytes+len(payload)))
	return append(binary.BigEndian.AppendUint32(append(b, kind), id), payload...)
}

// write writes whole records. It blocks while the client does not read.
func (cs *channels) write(records []byte) error {
	cs.writeMu.Lock()
	defer cs.writeMu.Unlock()
	_, err := cs.ws.Write(records)
	return err
}

// tryWrite writes a small record without blocking, or returns quic.ErrWouldBlock.
func (cs *channels) tryWrite(kind byte, id uint32, payload []byte) error {
	if 4+recordHeaderBytes+len(payload) > messageBufferBytes || !cs.writeMu.TryLock() {
		return quic.ErrWouldBlock
	}
	defer cs.writeMu.Unlock()
	buf := messageBuffers.Get().(*[messageBufferBytes]byte)
	defer messageBuffers.Put(buf)
	return cs.ws.TryWriteAll(appendRecord(buf[:0], kind, id, payload))
}

// post sends a record other than data, and does not block.
func (cs *channels) post(kind byte, id uint32, payload []byte) {
	if cs.ctx.Err() != nil || cs.tryWrite(kind, id, payload) != quic.ErrWouldBlock {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.control = appendRecord(cs.control, kind, id, payload); len(cs.control) > controlBytesMax {
		cs.cancel()
	} else if !cs.flushing {
		cs.flushing = true
		cs.ws.workers.Go(cs.flushControl)
	}
}

func (cs *channels) flushControl() {
	for {
		cs.mu.Lock()
		b := cs.control
		cs.control, cs.flushing = nil, len(b) > 0
		cs.mu.Unlock()
		if len(b) == 0 || cs.write(b) != nil {
			return
		}
	}
}
