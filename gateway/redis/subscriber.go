package redis

import (
	"strconv"
	"strings"
	"time"
)

// subscriber is the subscription state of a connection. c.mu guards its mutable fields.
type subscriber struct {
	c     *conn
	sets  map[string]map[string]*user // by subscribing command, then by name: the user who subscribed
	resp3 bool
	user  *user         // the user who subscribed last
	over  chan struct{} // closed when the connection closes

	// On a node:
	begun bool
	next  int    // number of the next message of the feed
	after uint64 // log position of the last message that the agent received
	agent bool   // the client is an agent, which also gets each message's log position
	// On an agent:
	relay *relay
}

// getOrCreateSubscriber returns c.sub, and creates it on first use. c.mu is held.
func (c *conn) getOrCreateSubscriber() *subscriber {
	if c.sub == nil {
		c.sub = &subscriber{c: c, user: c.user, sets: map[string]map[string]*user{}, over: make(chan struct{}), next: c.s.feed.nextNumber()}
		for _, kind := range subscriptionKinds {
			c.sub.sets[kind] = map[string]*user{}
		}
	}
	return c.sub
}

// subscriptionKinds are the commands that subscribe.
var subscriptionKinds = []string{"subscribe", "psubscribe", "ssubscribe"}

func (s *subscriber) subscriptionCount() int {
	return s.subscriptionCountOf("subscribe") + s.subscriptionCountOf("ssubscribe")
}

// subscriptionCountOf returns the subscription count for a confirmation. Redis counts sharded
// channels separately.
func (s *subscriber) subscriptionCountOf(kind string) int {
	switch {
	case s == nil:
		return 0
	case kind == "ssubscribe":
		return len(s.sets[kind])
	}
	return len(s.sets["subscribe"]) + len(s.sets["psubscribe"])
}

// startSending starts the delivery of messages to the client. It is used on a node; an agent
// uses a relay instead.
func (s *subscriber) startSending() {
	if !s.begun && s.relay == nil {
		s.begun = true
		s.c.s.wg.Go(s.sendLoop)
	}
}

// sendLoop sends messages until the connection closes. A client that falls behind is disconnected, so
// that it notices the gap.
func (s *subscriber) sendLoop() {
	c := s.c
	for {
		list, grown, ok := c.s.feed.messagesFrom(s.next)
		if len(list) > 0 {
			ok = s.deliverMessages(list)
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

// workWake is the work of waking a subscriber. Every message wakes it,
// including other users' messages.
const workWake = 2000

func (s *subscriber) deliverMessages(list []message) bool {
	if sizeOf(list) > freeBytes {
		sent := make(chan struct{})
		defer close(sent)
		go s.closeIfBehind(s.next+len(list), sent)
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.user.chargeWorkAndWait(&s.user.deliveries, workWake+len(list)*workArgument)
	for _, m := range list {
		if m.at <= s.after || !s.mayReceive(&m) {
			continue
		}
		if !s.writeMessage(&m) {
			return false
		}
	}
	s.next += len(list)
	return s.c.flushReplies()
}

// closeIfBehind disconnects the client if the feed drops message number next
// before sent is closed. Otherwise each client that does not read could keep a
// different large message in memory.
func (s *subscriber) closeIfBehind(next int, sent <-chan struct{}) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for !s.c.s.feed.wasDropped(next) {
		select {
		case <-ticker.C:
		case <-sent:
			return
		}
	}
	_ = s.c.Close()
}

// deliveredPosition returns the log position up to which the client has all messages, or 0 if it
// has fallen behind. c.mu is held.
func (s *subscriber) deliveredPosition() uint64 {
	applied := s.c.s.cfg.Applied() // the feed has the messages of all entries before this index
	return s.c.s.feed.logPositionBefore(s.next, max(applied, 1)<<placeBits-1)
}

// mayReceive reports whether the client's user may receive the message.
func (s *subscriber) mayReceive(m *message) bool {
	if !m.ofKey || s.user.prefix == "" {
		return strings.HasPrefix(strings.TrimPrefix(m.channel, shardMark), s.user.prefix)
	}
	return strings.HasPrefix(m.text, s.user.prefix) && strings.HasPrefix(m.channel, keyEvents+"0__")
}

// writeMessage writes a message once for each matching subscription. An agent gets a single copy
// with its log position and expands it for its client, because it could not resume between
// copies. writeMessage reports false if the connection must close.
func (s *subscriber) writeMessage(m *message) bool {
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
	s.user.runPacedMatch(&s.user.deliveries, work, func() {
		for pattern := range s.sets["psubscribe"] {
			if patternMatches(pattern, m.channel) {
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
		s.user.chargeWorkAndWait(&s.user.deliveries, workSyscalls/2+len(m.text))
		w.writePushHeader(len(parts))
		for _, p := range parts {
			if !s.c.sendSharedText(p) {
				return false
			}
		}
	}
	return true
}

// removeSubscriptions removes the subscriptions when the connection has closed.
func (s *subscriber) removeSubscriptions() {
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
			s.c.s.audiences.addSubscriptions(u, kind, name, -1)
		}
	}
}
