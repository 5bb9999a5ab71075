package client

import "time"

// site is the address and the token with which a session's byte streams
// connect.
type site struct {
	addr  string // the node to connect to
	relay bool   // it forwards to the node with id to
	to    string
	token string
	epoch uint64
	// cluster is the id of the session's cluster.
	cluster string
}

// byteStreamSite returns where the session is served; the zero value means nowhere at
// present.
func (m *sessionMachine) byteStreamSite() site {
	r := m.serving
	if r == nil || m.state.frozen() || m.token == "" {
		return site{}
	}
	s := site{addr: r.addr, relay: r.relay, token: m.token, epoch: m.epoch, cluster: string(m.clusterID())}
	if r.relay {
		s.to = m.owner.GetId()
	}
	return s
}

// byteStreams are the byte streams of a session. The runner's mutex guards them.
type byteStreams struct {
	all     map[*ByteStream]struct{}
	next    uint64
	site    site
	changed chan struct{} // closed and replaced when site changes
}

func newByteStreams() byteStreams {
	return byteStreams{all: map[*ByteStream]struct{}{}, changed: make(chan struct{})}
}

// update records the session's current site, and resets links to other sites: a
// former owner may not know yet that it was replaced.
func (t *byteStreams) update(now site) {
	if now == t.site {
		return
	}
	t.site = now
	close(t.changed)
	t.changed = make(chan struct{})
	if now.addr == "" {
		return // frozen, or lost: the owner ends the links itself
	}
	for b := range t.all {
		b.movedTo(now)
	}
}

// end ends all streams with the session.
func (t *byteStreams) end(why error) {
	for b := range t.all {
		b.end(why)
	}
}

// addStream numbers a stream and starts it.
func (s *Session) addStream(b *ByteStream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.machine.ended != nil {
		return s.machine.ended
	}
	s.bytes.next++
	b.id = s.bytes.next
	s.bytes.all[b] = struct{}{}
	s.client.wg.Go(func() {
		b.run()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.bytes.all, b)
	})
	return nil
}

// awaitSite returns where to connect: at once if the site differs from last,
// else after wait. ok is false when the stream has ended.
func (b *ByteStream) awaitSite(last site, wait time.Duration) (s site, ok bool) {
	waited := make(chan struct{})
	t := b.r.cfg.Clock.AfterFunc(wait, func() { close(waited) })
	defer t.Stop()
	for {
		b.r.mu.Lock()
		s, changed := b.r.bytes.site, b.r.bytes.changed
		b.r.mu.Unlock()
		again := waited
		switch {
		case s.addr == "":
			again = nil // no site: wait for a change, not for the timer
		case s != last:
			return s, b.ctx.Err() == nil
		}
		select {
		case <-again:
			return s, true
		case <-changed:
		case <-b.ctx.Done():
			return site{}, false
		}
	}
}
