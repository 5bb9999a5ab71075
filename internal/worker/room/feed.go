package room

import (
	"container/list"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// flushEvery is the least time between two frames to a receiver. A signal in a quiet room leaves at once.
	flushEvery = 20 * time.Millisecond
	// The pause after a flush grows with its frames and bytes, so that a large audience takes about a tenth of a processor.
	pausePerFrame = 200 * time.Microsecond
	pausePerByte  = 50 * time.Nanosecond
	// returnGrace is how long a new room does not claim to know all presence. The members of a session that has moved restore
	// theirs meanwhile, so nobody sees them leave.
	returnGrace = 3 * time.Second

	// windowBytes bounds what is on its way to a receiver. A frame counts as at least frameBytesMin, so that few are.
	windowBytes   = 64 << 10
	frameBytesMin = 4 << 10
)

// Window bounds the signals that a receiver has not handled yet. The zero value is open.
type Window struct{ sent, marked, handled uint64 }

// IsOpen reports whether the receiver may get another frame.
func (w *Window) IsOpen() bool { return w.sent-w.handled < windowBytes }

// Charge counts a frame with these signals. It returns the mark that the receiver must return, or 0.
func (w *Window) Charge(signals []*wire.Signal) (mark uint64) {
	if w.sent += uint64(max(bytesOf(signals), frameBytesMin)); w.sent-w.marked < windowBytes/2 {
		return 0
	}
	w.marked = w.sent
	return w.marked
}

// Acknowledge records a mark that the receiver has returned.
func (w *Window) Acknowledge(mark uint64) { w.handled = max(w.handled, min(mark, w.marked)) }

func bytesOf(signals []*wire.Signal) (n int) {
	for _, s := range signals {
		n += costOf(s)
	}
	return n
}

// receiver is a client's position in the feed.
type receiver struct {
	Window
	place *list.Element
	seen  uint64 // the seq of the last entry that it has had
	// isBehind is set if it is new, or its window was closed during a flush. It gets all presence with its next frame.
	isBehind bool
	// isNew is set until its first frame. That frame is sent even if it is empty, because it tells the client that it hears.
	isNew bool
}

// feed holds the signals and changes of presence that some receiver has yet to get. The room's mutex guards it.
type feed struct {
	receivers list.List // of *Peer
	queue     queue
	seq       uint64

	completeAt time.Duration // see returnGrace
	completion env.Timer

	isDue, isFlushing bool
	nextAt            time.Duration // the earliest time of the next flush
	isSlowed          bool          // the pause before it is longer than flushEvery
}

func (f *feed) add(p *Peer) {
	p.receiver = &receiver{place: f.receivers.PushBack(p), seen: f.seq, isBehind: true, isNew: true}
	r := p.room
	if wait := f.completeAt - r.cfg.Clock.Now(); wait > 0 && f.completion == nil {
		f.completion = r.cfg.Clock.AfterFunc(wait, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			f.resendPresence()
			r.scheduleFlush()
		})
	}
}

func (f *feed) remove(p *Peer) {
	if p.receiver != nil {
		f.receivers.Remove(p.receiver.place)
	}
}

func (f *feed) resendPresence() {
	for e := f.receivers.Front(); e != nil; e = e.Next() {
		e.Value.(*Peer).receiver.isBehind = true
	}
}

func (f *feed) close() {
	f.queue = (queue{})
	if f.completion != nil {
		f.completion.Stop()
	}
}

// publish adds a signal to the feed. r.mu is held.
func (r *Room) publish(s Addressed) {
	f := &r.feed
	if r.closed || f.receivers.Len() == 0 {
		return
	}
	f.seq++
	if f.queue.bytes+costOf(s.Signal) > waitingBytesMax { // a change of presence may be dropped
		f.resendPresence()
	}
	f.queue.add(entry{s, f.seq}, &r.cfg.Counts)
	r.scheduleFlush()
}

// scheduleFlush makes sure that a flush follows. r.mu is held.
func (r *Room) scheduleFlush() {
	f := &r.feed
	if !f.isDue && !f.isFlushing {
		r.cfg.Clock.AfterFunc(max(f.nextAt-r.cfg.Clock.Now(), 0), r.flush)
	}
	f.isDue = true
}

// delivery is a frame for a receiver.
type delivery struct {
	link  Link
	frame *wire.ServerFrame
}

// flush sends each receiver with an open window what it has not had.
func (r *Room) flush() {
	f := &r.feed
	r.mu.Lock()
	f.isDue, f.isFlushing = false, true
	began := r.cfg.Clock.Now()
	deliveries, pause := r.collectFrames(began >= f.completeAt)
	r.mu.Unlock()
	for _, d := range deliveries {
		_ = d.link.Send(d.frame) // the stream's reader notices an error
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	again := f.isDue
	f.isDue, f.isFlushing = false, false
	if len(deliveries) > 0 {
		f.nextAt, f.isSlowed = began+max(pause, flushEvery), pause > flushEvery
	}
	if again {
		r.scheduleFlush()
	}
}

// collectFrames returns the frames of a flush, and the pause that must follow them. r.mu is held.
func (r *Room) collectFrames(knowsAllPresence bool) (deliveries []delivery, pause time.Duration) {
	f := &r.feed
	if r.closed {
		return nil, 0
	}
	if f.isSlowed {
		f.queue.keepNewest(waitingBytesMax, &r.cfg.Counts)
	}
	isWaitedFor := false
	for e := f.receivers.Front(); e != nil; e = e.Next() {
		p := e.Value.(*Peer)
		if !p.receiver.IsOpen() {
			p.receiver.isBehind, isWaitedFor = true, true
			continue
		}
		if frame := r.frameFor(p, knowsAllPresence); frame != nil {
			deliveries = append(deliveries, delivery{p.link, r.newFrame(frame)})
			pause += pausePerFrame + time.Duration(bytesOf(frame.Signals))*pausePerByte
			r.cfg.Counts.Delivered.Add(uint64(len(frame.Signals)))
		}
	}
	if isWaitedFor {
		f.queue.keepNewest(waitingBytesMax, &r.cfg.Counts)
	} else {
		clear(f.queue.entries)
		f.queue = queue{entries: f.queue.entries[:0]}
	}
	return deliveries, pause
}

// frameFor returns the next frame of a receiver, or nil if there is nothing to send. r.mu is held.
func (r *Room) frameFor(p *Peer, knowsAllPresence bool) *wire.Signals {
	to, entries := p.receiver, r.feed.queue.entries
	first := len(entries)
	for first > 0 && entries[first-1].seq > to.seen {
		first--
	}
	signals := make([]*wire.Signal, 0, len(entries)-first)
	for _, e := range entries[first:] {
		if e.Tab != p.tab.ID && p.tab.Receives(e.To) && (e.Name != "" || !to.isBehind || len(e.Payload) == 0) {
			signals = append(signals, e.Signal)
		}
	}
	allPresence := to.isBehind && knowsAllPresence
	if to.isBehind {
		for _, v := range r.presence {
			if v.Tab != p.tab.ID {
				signals = append(signals, v.Signal)
			}
		}
	}
	wasNew := to.isNew
	to.seen = r.feed.seq
	to.isBehind, to.isNew = false, false
	if len(signals) == 0 && !allPresence && !wasNew {
		return nil
	}
	return &wire.Signals{Signals: signals, AllPresence: allPresence, Mark: to.Charge(signals)}
}

func (r *Room) newFrame(s *wire.Signals) *wire.ServerFrame {
	s.Epoch = r.Epoch
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Signals{Signals: s}}
}
