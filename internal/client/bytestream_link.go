package client

import (
	"bufio"
	"io"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/bytestream"
	"github.com/baton-cluster/baton/rpcnet"
)

// byteLink is one QUIC stream that carries a byte stream. It lasts until the
// session moves or the connection breaks. The byte stream's mutex guards the
// mutable fields.
type byteLink struct {
	site   site
	qs     rpcnet.MuxStream
	opened bool // the node has sent the offsets to continue from
	over   bool
	ack    uint64 // to be sent, if ackDue
	ackDue bool
}

// reset ends the link from any goroutine, repeatedly.
func (l *byteLink) reset(code wire.Code) {
	l.qs.CancelRead(quic.StreamErrorCode(code))
	l.qs.CancelWrite(quic.StreamErrorCode(code))
}

// byeError is the error in the Bye with which a node ended a link.
type byeError struct{ why *wire.Error }

func (e byeError) Error() string { return e.why.Error() }
func (e byeError) Unwrap() error { return e.why }

// run connects the stream to each new owner of the session, until the stream
// ends.
func (b *ByteStream) run() {
	defer b.release()
	var last site
	failures := 0
	for {
		wait := time.Duration(0)
		if failures > 0 {
			d := min(lookupMax, lookupMin<<min(failures, 8))
			wait = d/2 + b.r.client.jitter(d/2+1)
		}
		s, ok := b.awaitSite(last, wait)
		if !ok {
			return
		}
		opened, err := b.connect(s, failures)
		if b.handleLinkEnd(opened, err) {
			return
		}
		failures++
		if opened {
			failures = 1
		}
		last = s
	}
}

// handleLinkEnd handles the end of a link, and reports whether the byte stream
// has ended too.
func (b *ByteStream) handleLinkEnd(opened bool, err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended != nil {
		return true
	}
	bye, refused := err.(byeError)
	code := wire.CodeOf(err)
	// A node of another cluster at the owner's or a relay's address proves
	// nothing: the session may live elsewhere. If it does not, its end also ends
	// the stream.
	stranger := code == wire.Code_WRONG_CLUSTER
	final := refused && !stranger && (!code.Retryable() && code != wire.Code_OK || code == wire.Code_TOO_MANY) ||
		code == wire.Code_BAD_REQUEST
	if b.in.Finished() {
		// The stream counts against the session's limit until the owner, which may
		// have changed, has received the final acknowledgement.
		return final || refused && code == wire.Code_OK
	}
	if final {
		b.ended = err
		if refused {
			b.ended = bye.why
		}
		b.cancel()
		b.wake()
		return true
	}
	if !opened && !b.begun {
		switch {
		case refused && code != wire.Code_UNAVAILABLE && code != wire.Code_SHUTTING_DOWN && code != wire.Code_DEADLINE_EXCEEDED:
			if !b.doubt {
				b.born = 0 // it was refused before anything began
			}
		default:
			b.doubt = b.born != 0
		}
	}
	return false
}

// connect opens a link to s, and returns when that link has ended. opened
// reports whether the node accepted the stream.
func (b *ByteStream) connect(s site, failures int) (opened bool, err error) {
	pool := b.r.client.pool
	qs, pc, err := pool.Open(b.ctx, s.addr, b.r.cfg.TLS)
	if err != nil {
		return false, wire.Errorf(wire.Code_UNAVAILABLE, "%v", err)
	}
	defer pool.Release(pc)
	before := pc.AckMark()
	link := &byteLink{site: s, qs: qs}
	frame, err := b.begin(link)
	if err != nil {
		link.reset(wire.Code_CANCELLED)
		return false, err
	}
	silent := b.r.cfg.Clock.AfterFunc(
		b.r.cfg.ResponseTimeout<<min(failures, timeoutDoublingsMax),
		func() { link.reset(wire.Code_DEADLINE_EXCEEDED) },
	)
	written := make(chan struct{})
	b.r.client.wg.Go(func() {
		defer close(written)
		b.write(link, frame)
	})
	err = b.read(link, func() { silent.Stop() })
	silent.Stop()
	if pc.AckMark() == before {
		pool.Retire(pc) // the node is lost or out of reach
	}
	b.mu.Lock()
	link.over = true
	opened = link.opened
	if b.link == link {
		b.link = nil
	}
	b.wake()
	b.mu.Unlock()
	link.reset(wire.Code_OK)
	<-written
	return opened, err
}

// begin makes link the stream's current link, and returns its first frame,
// encoded.
func (b *ByteStream) begin(link *byteLink) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended != nil {
		return nil, b.ended
	}
	if b.born == 0 {
		b.born = link.site.epoch
	}
	b.link = link
	c := &b.r.machine.cfg // the fields read here never change
	return rpcnet.AppendFrame(nil, &wire.ClientFrame{Kind: &wire.ClientFrame_Stream{Stream: &wire.StreamReq{
		Version:   wire.Version,
		ClusterId: []byte(link.site.cluster),
		Session:   c.session,
		Instance:  c.instance,
		Token:     []byte(link.site.token),
		Stream:    b.id,
		Method:    b.method,
		Argument:  b.argument,
		Opened:    b.begun,
		Born:      b.born,
		Received:  b.in.ExpectedOffset(),
		Read:      b.in.TakeAck(),
		Relay:     link.site.relay,
		RelayTo:   link.site.to,
	}}}, wire.FrameBytesMax)
}

// read handles the node's frames until the link ends, and returns the reason.
func (b *ByteStream) read(link *byteLink, opened func()) error {
	br := bufio.NewReaderSize(link.qs, rpcnet.StreamReadBytes)
	var buf []byte
	for {
		body, err := rpcnet.ReadFrame(br, wire.FrameBytesMax, buf)
		if err != nil {
			return rpcnet.StreamError(err)
		}
		buf = body
		f, err := rpcnet.DecodeServerFrame(body)
		if err != nil {
			return err
		}
		switch k := f.Kind.(type) {
		case *wire.ServerFrame_StreamOpened:
			opened()
			err = b.gotOpened(link, k.StreamOpened)
		case *wire.ServerFrame_StreamData:
			err = b.gotData(link, k.StreamData)
		case *wire.ServerFrame_StreamAck:
			err = b.gotAck(link, k.StreamAck.GetOffset())
		case *wire.ServerFrame_StreamCommit:
			b.gotCommit(k.StreamCommit)
		case *wire.ServerFrame_Bye:
			return byeError{why: wire.Errorf(k.Bye.GetCode(), "%s", k.Bye.GetMessage())}
		case nil: // a frame of a newer release
		default:
			err = badRequest("a node sent a frame that has no place on a byte stream")
		}
		if err != nil {
			return err
		}
	}
}

func (b *ByteStream) gotOpened(link *byteLink, o *wire.StreamOpened) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.out.Ack(o.GetAcked()); err != nil {
		return err
	}
	if err := b.out.Rewind(o.GetReceived()); err != nil {
		return err
	}
	if !b.begun {
		b.begun = true
		close(b.opened)
	}
	link.opened = true
	b.wake()
	return nil
}

func (b *ByteStream) gotData(link *byteLink, d *wire.StreamData) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !link.opened {
		return badRequest("data came before the stream was opened")
	}
	if err := b.in.Receive(bytestream.Chunk{Offset: d.GetOffset(), Data: d.GetPayload(), Fin: d.GetFin()}); err != nil {
		return err
	}
	if d.GetFin() && b.outcome == nil {
		b.outcome = io.EOF
		if d.GetCode() != wire.Code_OK {
			b.outcome = wire.Errorf(d.GetCode(), "%s", d.GetMessage())
		}
	}
	b.wake()
	return nil
}

func (b *ByteStream) gotAck(link *byteLink, to uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !link.opened {
		return badRequest("an acknowledgement came before the stream was opened")
	}
	err := b.out.Ack(to)
	b.wake()
	return err
}

// movedTo resets the link unless it leads to now.
func (b *ByteStream) movedTo(now site) {
	b.mu.Lock()
	link := b.link
	b.mu.Unlock()
	if link != nil && link.site != now {
		link.reset(wire.Code_MOVED)
	}
}

// write sends frame and then the stream's further frames, until the link ends
// or its last frame is sent.
func (b *ByteStream) write(link *byteLink, frame []byte) {
	last := false
	for {
		if len(frame) > 0 {
			if _, err := link.qs.Write(frame); err != nil {
				link.reset(wire.Code_UNAVAILABLE)
				return
			}
		}
		if last {
			_ = link.qs.Close()
			return
		}
		b.mu.Lock()
		f, end := b.nextFrame(link)
		changed, over := b.changed, link.over
		frame, last = frame[:0], end
		var err error
		if f != nil {
			frame, err = rpcnet.AppendFrame(frame, f, wire.FrameBytesMax)
		}
		b.mu.Unlock()
		switch {
		case over:
			return
		case err != nil:
			link.reset(wire.Code_INTERNAL)
			return
		case f == nil:
			<-changed
		}
	}
}

// nextFrame returns the next frame to send, or nil. last reports that no frame
// follows. b.mu is held.
func (b *ByteStream) nextFrame(link *byteLink) (f *wire.ClientFrame, last bool) {
	ack := func(to uint64, done bool) *wire.ClientFrame {
		return &wire.ClientFrame{Kind: &wire.ClientFrame_StreamAck{StreamAck: &wire.StreamAck{Offset: to, Done: done}}}
	}
	switch {
	case link.over:
		return nil, false
	case b.in.Finished():
		return ack(b.in.ExpectedOffset(), true), true
	case b.ended != nil:
		return &wire.ClientFrame{Kind: &wire.ClientFrame_StreamCancel{StreamCancel: &wire.StreamCancel{}}}, true
	case link.ackDue:
		link.ackDue = false
		return ack(link.ack, false), false
	case !link.opened:
		return nil, false
	}
	c, ok := b.out.NextChunk()
	if !ok {
		return nil, false
	}
	return &wire.ClientFrame{Kind: &wire.ClientFrame_StreamData{StreamData: &wire.StreamData{
		Offset: c.Offset, Payload: c.Data, Fin: c.Fin,
	}}}, false
}
