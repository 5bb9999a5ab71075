package redis

import (
	"strconv"
	"strings"
	"time"
)

// subscriber is a connection that has subscribed to channels. Its connection's mu guards what
// changes; only the connection's own goroutine changes it.
type subscriber struct {
	c     *conn
	sets  map[string]map[string]*user // the names and who subscribed, by the kind of command
	resp3 bool
	user  *user         // who has subscribed last
	over  chan struct{} // closed with the connection

	// On a node:
	begun bool
	next  int    // number of the next message of the feed
	after uint64 // the place of the last message that an agent has had
	agent bool   // an agent reads: it also gets the place of each message
	// On an agent:
	relay *relay
}

// subscriber returns c.sub, which it makes at first. c.mu is held.
func (c *conn) subscriber() *subscriber {
	if c.sub == nil {
		c.sub = &subscriber{c: c, user: c.user, sets: map[string]map[string]*user{}, over: make(chan struct{}), next: c.s.feed.end()}
		for _, kind := range subscriptionKinds {
			c.sub.sets[kind] = map[string]*user{}
		}
	}
	return c.sub
}

// subscriptionKinds are the commands that subscribe.
var subscriptionKinds = []string{"subscribe", "psubscribe", "ssubscribe"}

func (s *subscriber) count() int { return s.countOf("subscribe") + s.countOf("ssubscribe") }

// countOf returns the number that confirms a change: Redis counts sharded channels by themselves.
func (s *subscriber) countOf(kind string) int {
	switch {
	case s == nil:
		return 0
	case kind == "ssubscribe":
		return len(s.sets[kind])
	}
	return len(s.sets["subscribe"]) + len(s.sets["psubscribe"])
}

// begin starts to send messages, on a node.
func (s *subscriber) begin() {
	if !s.begun && s.relay == nil {
		s.begun = true
		s.c.s.wg.Go(s.send)
	}
}

// send sends messages until the connection is over. A client that has fallen behind is
// disconnected: so it knows that it has missed some.
func (s *subscriber) send() {
	c := s.c
	for {
		list, grown, ok := c.s.feed.next(s.next)
		if len(list) > 0 {
			ok = s.deliver(list)
		}
		if !ok {
			_ = c.Close()
			return
		}
		if grown != nil {
			select {
			case <-grown:
			case <-s.over:
				return
			}
		}
	}
}

// workWake is the work of waking a subscriber, which each message of any user does.
const workWake = 2000

func (s *subscriber) deliver(list []message) bool {
	if sizeOf(list) > freeBytes {
		sent := make(chan struct{})
		defer close(sent)
		go s.closeIfBehind(s.next+len(list), sent)
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.user.pay(&s.user.deliveries, workWake+len(list)*workArgument)
	for _, m := range list {
		if m.at <= s.after || !s.hears(&m) {
			continue
		}
		if !s.write(&m) {
			return false
		}
	}
	s.next += len(list)
	return s.c.send()
}

// closeIfBehind disconnects the client if the feed drops message number next before sent is closed.
// Clients that do not read would otherwise keep large messages in memory, each its own.
func (s *subscriber) closeIfBehind(next int, sent <-chan struct{}) {
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for !s.c.s.feed.dropped(next) {
		select {
		case <-look.C:
		case <-sent:
			return
		}
	}
	_ = s.c.Close()
}

// place returns the place in the log up to which the client has had all messages, 0 if it has fallen
// behind. c.mu is held.
func (s *subscriber) place() uint64 {
	applied := s.c.s.cfg.Applied() // the messages of all entries before it are in the feed
	return s.c.s.feed.before(s.next, max(applied, 1)<<placeBits-1)
}

// hears reports whether the message is meant for the client's user.
func (s *subscriber) hears(m *message) bool {
	if !m.ofKey || s.user.prefix == "" {
		return strings.HasPrefix(strings.TrimPrefix(m.channel, shardMark), s.user.prefix)
	}
	return strings.HasPrefix(m.text, s.user.prefix) && strings.HasPrefix(m.channel, keyEvents+"0__")
}

// write writes a message, once for each subscription that it meets. An agent gets it once, with its
// place, and does the same for its client: if the agent had a part of it, it could not go on. It reports
// false if the connection is over.
func (s *subscriber) write(m *message) bool {
	var copies [][]string
	if s.sets["subscribe"][m.channel] != nil {
		copies = append(copies, []string{"message", m.channel, m.text})
	}
	if name, ok := strings.CutPrefix(m.channel, shardMark); ok && s.sets["ssubscribe"][name] != nil {
		copies = append(copies, []string{"smessage", name, m.text})
	}
	work := 0
	for pattern := range s.sets["psubscribe"] {
		work += matchWork(pattern, m.channel)
	}
	s.user.match(&s.user.deliveries, work, func() {
		for pattern := range s.sets["psubscribe"] {
			if meets(pattern, m.channel) {
				copies = append(copies, []string{"pmessage", pattern, m.channel, m.text})
			}
		}
	})
	if s.agent && len(copies) > 0 {
		copies = [][]string{{"message", m.channel, m.text, strconv.FormatUint(m.at, 10)}}
	}
	w := &s.c.out
	w.resp3 = s.resp3
	for _, parts := range copies {
		s.user.pay(&s.user.deliveries, workSyscalls/2+len(m.text))
		w.push(len(parts))
		for _, p := range parts {
			if !s.c.sendText(p) {
				return false
			}
		}
	}
	return true
}

// end is called when the connection is over.
func (s *subscriber) end() {
	if s == nil {
		return
	}
	close(s.over)
	if s.relay != nil {
		s.relay.stop()
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for kind, names := range s.sets {
		for name, u := range names {
			s.c.s.audiences.add(u, kind, name, -1)
		}
	}
}
