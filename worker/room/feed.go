package room

import (
	"container/list"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// flushEvery is the least time between two frames of signals to a client; signals in between are sent together. The
	// first signal after a quiet period is sent at once.
	flushEvery = 20 * time.Millisecond
	// After a room has sent signals to its clients, it pauses for pausePerFrame for each frame and pausePerByte for
	// each byte, or for flushEvery if that is longer. So a room with many clients uses about a tenth of a processor.
	pausePerFrame = 200 * time.Microsecond
	pausePerByte  = 50 * time.Nanosecond
	// returnGrace is how long a new room does not tell clients that its list of presence values is complete. After a
	// session has moved, its clients set their presence again within that time. Until then the other clients keep the
	// old values, so nobody appears to leave and return.
	returnGrace = 3 * time.Second

	// windowBytes bounds the bytes of signals that were sent to a receiver and not yet acknowledged. A frame counts as
	// at least frameBytesMin, which also bounds the number of unacknowledged frames.
	windowBytes   = 64 << 10
	frameBytesMin = 4 << 10
)

// Window is the flow control for the signals to one receiver. Its fields are cumulative counts of bytes: sent so far,
// sent when the last acknowledgement was requested, and acknowledged. The zero value allows sending.
type Window struct{ sent, marked, handled uint64 }

// IsOpen reports whether the receiver may get another frame.
func (w *Window) IsOpen() bool { return w.sent-w.handled < windowBytes }

// Charge counts a frame with these signals as sent. After each half window it returns a mark, a number that the frame
// must carry and that the receiver sends back as its acknowledgement. Otherwise it returns 0.
func (w *Window) Charge(signals []*wire.Signal) (mark uint64) {
	if w.sent += uint64(max(bytesOf(signals), frameBytesMin)); w.sent-w.marked < windowBytes/2 {
		return 0
	}
	w.marked = w.sent
	return w.marked
}

// Acknowledge records that the receiver has handled all frames up to the frame for which Charge returned this mark, so
// that further frames may be sent.
func (w *Window) Acknowledge(mark uint64) { w.handled = max(w.handled, min(mark, w.marked)) }

func bytesOf(signals []*wire.Signal) (n int) {
	for _, s := range signals {
		n += costOf(s)
	}
	return n
}

// receiver is the state of one client that receives a room's signals: its flow control, and how far it has got in the
// room's queue of outgoing signals.
type receiver struct {
	Window
	place *list.Element
	seen  uint64 // the seq of the last queued signal that the client was sent or has skipped
	// isBehind is set if the client may have missed changes of presence, for example because it is new or because flow
	// control has made a flush skip it. Its next frame then has the present value of every presence.
	isBehind bool
	// isNew is set until the client has been sent its first frame. That frame is sent even if it is empty, because it
	// confirms to the client that signals now reach it.
	isNew bool
}

// feed is a room's queue of outgoing signals and changes of presence, with the clients that receive them. All clients
// share the queue, and each has only a position in it. The room's mutex guards the feed.
type feed struct {
	receivers list.List // the clients that want signals, as *Peer
	queue     queue
	seq       uint64

	completeAt time.Duration // from this time on, the room's list of presence counts as complete; see returnGrace
	completion env.Timer

	isDue, isFlushing bool
	nextAt            time.Duration // the earliest time at which signals may be sent again
	isSlowed          bool          // the load has put nextAt more than flushEvery after the last flush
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

// publish queues a signal or a change of presence for the room's clients, and schedules its sending. r.mu is held.
func (r *Room) publish(s Addressed) {
	f := &r.feed
	if r.closed || f.receivers.Len() == 0 {
		return
	}
	f.seq++
	if f.queue.bytes+costOf(s.Signal) > waitingBytesMax { // the queue overflows, and may drop a change of presence
		f.resendPresence()
	}
	f.queue.add(entry{s, f.seq}, &r.cfg.Counts)
	r.scheduleFlush()
}

// scheduleFlush makes sure that flush will send the queued signals, as soon as the pause after the last flush has
// passed. r.mu is held.
func (r *Room) scheduleFlush() {
	f := &r.feed
	if !f.isDue && !f.isFlushing {
		r.cfg.Clock.AfterFunc(max(f.nextAt-r.cfg.Clock.Now(), 0), r.flush)
	}
	f.isDue = true
}

// delivery is a frame of signals, with the stream of the client to which the frame is to be sent.
type delivery struct {
	link  Link
	frame *wire.ServerFrame
}

// flush sends each client the queued signals that the client has not had yet, unless flow control blocks the client. It
// takes r.mu, but sends without the lock.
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

// collectFrames builds the next frame of signals for each client that flow control does not block, and drops the queued
// signals that are no longer needed. It returns the frames, and a pause in proportion to the cost of sending them.
// knowsAllPresence is set if the room's list of presence values counts as complete. r.mu is held.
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

// frameFor returns the next frame of signals for one client, and advances the client's position in the queue. It
// returns nil if there is nothing to send. If the client may have missed changes of presence, the frame has all
// presence values; knowsAllPresence says whether the frame may declare that list complete. r.mu is held.
func (r *Room) frameFor(p *Peer, knowsAllPresence bool) *wire.Signals {
	to, entries := p.receiver, r.feed.queue.entries
	first := len(entries)
	for first > 0 && entries[first-1].seq > to.seen {
		first--
	}
	signals := make([]*wire.Signal, 0, len(entries)-first)
	// A client does not get its own signals. An entry without a name is a change of presence; a client that is behind
	// gets the present values below instead, and from the queue only the removals.
	for _, e := range entries[first:] {
		isSentBelow := to.isBehind && e.Name == "" && len(e.Payload) > 0
		if e.Tab != p.tab.ID && p.tab.Receives(e.To) && !isSentBelow {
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
