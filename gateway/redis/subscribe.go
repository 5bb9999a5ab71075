package redis

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// subscriptionsMax bounds those of a connection.
const subscriptionsMax = 1 << 14

// audience counts the subscriptions of all connections. All of them need its lock, so patterns, which
// may take long, are matched without it.
type audience struct {
	mu                 sync.Mutex
	channels, patterns map[string]int
}

// add adds n to how often clients have subscribed to a name by a kind of command.
func (a *audience) add(kind, name string, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	counts := &a.channels
	switch kind {
	case "psubscribe":
		counts = &a.patterns
	case "ssubscribe":
		name = shardMark + name
	}
	if *counts == nil {
		*counts = map[string]int{}
	}
	if (*counts)[name] += n; (*counts)[name] == 0 {
		delete(*counts, name)
	}
}

// of returns how many subscriptions a message on the channel meets.
func (a *audience) of(channel string) int {
	a.mu.Lock()
	n, patterns := a.channels[channel], maps.Clone(a.patterns)
	a.mu.Unlock()
	for pattern, count := range patterns {
		if meets(pattern, channel) {
			n += count
		}
	}
	return n
}

// shardMark begins the names of sharded channels, but for those that clients send and get. Messages of
// SPUBLISH reach the subscriptions of SSUBSCRIBE only, whatever the name.
const shardMark = "\x00shard\x00"

// meets reports whether a message on the channel meets the pattern. Sharded channels know none.
func meets(pattern, channel string) bool {
	return !strings.HasPrefix(channel, shardMark) && keyspace.Match(pattern, channel)
}

// Subscribers returns how many clients of this server have subscribed to each channel by its name.
func (s *Server) Subscribers(channels []string) []int {
	s.audience.mu.Lock()
	defer s.audience.mu.Unlock()
	counts := make([]int, len(channels))
	for i, name := range channels {
		counts[i] = s.audience.channels[name]
	}
	return counts
}

// Channels returns those that match the pattern and have subscribers at this server.
func (s *Server) Channels(pattern string) []string {
	s.audience.mu.Lock()
	names := slices.Collect(maps.Keys(s.audience.channels))
	s.audience.mu.Unlock()
	return slices.DeleteFunc(names, func(name string) bool {
		return strings.HasPrefix(name, shardMark) != strings.HasPrefix(pattern, shardMark) || !keyspace.Match(pattern, name)
	})
}

// Notify takes the events of the log's entry at index, in the order of the log. It does not block.
func (s *Server) Notify(index uint64, events []keyspace.Event) { s.feed.add(index, events) }

// publish is PUBLISH channel message, or SPUBLISH. As in a cluster of Redis, the reply counts the
// subscribers at this node.
func publish(c *conn, a [][]byte) (*task, error) {
	channel := a[1]
	if bytes.EqualFold(a[0], []byte("spublish")) {
		channel = append([]byte(shardMark), channel...)
	}
	t := &task{ops: []*wire.KeyOp{{Kind: opPublish, Key: channel, Args: a[2:3]}}, joins: bytes.HasPrefix(a[1], []byte(c.prefix))}
	t.reply = func(w *writer, r []*wire.KeyReply) {
		for i, one := range r {
			w.result(one, func(w *writer, _ *wire.KeyReply) { w.number(int64(c.s.audience.of(string(t.ops[i].GetKey())))) })
		}
	}
	return t, nil
}

// join adds a message to those that the connection has published before it, if they come last: in
// one write they keep their order, and need one commit.
func (v *wave) join(t *task) bool {
	if !t.joins || len(v.tasks) == 0 {
		return false
	}
	last := v.tasks[len(v.tasks)-1]
	if !last.joins || len(last.ops) >= queuedMax || last.bytes+t.bytes > opsBytesMax {
		return false
	}
	last.ops, last.bytes = append(last.ops, t.ops...), last.bytes+t.bytes
	return true
}

// subscribe is SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE name [name …].
func subscribe(c *conn, a [][]byte) (*task, error) {
	kind, names := strings.ToLower(string(a[0])), a[1:]
	switch {
	case c.multi != nil:
		return nil, refusef("ERR %s is not allowed after MULTI", strings.ToUpper(kind))
	case c.sub.count()+len(names) > subscriptionsMax:
		return nil, refusal("ERR too many subscriptions")
	}
	for _, name := range names {
		switch {
		case len(name) > wire.KeyBytesMax:
			return nil, errKeySize
		case !c.mayHear(string(name)):
			return nil, errNoChannel
		}
	}
	replied := make(chan struct{})
	t := &task{after: func(*conn) { close(replied) }} // what follows is parsed for a subscriber
	t.reply = func(w *writer, _ []*wire.KeyReply) {
		s := c.subscriber()
		s.resp3, s.prefix = w.resp3, c.prefix
		if s.agent {
			w.pong(strconv.AppendUint(nil, s.place(), 10)) // where they begin, also at another node
		}
		for _, name := range names {
			if set := s.sets[kind]; !set[string(name)] {
				set[string(name)] = true
				c.s.audience.add(kind, string(name), 1)
				c.charge(subscriptionBytes + 2*len(name))
			}
			w.changed(kind, name, s.countOf(kind))
		}
		if !s.agent {
			s.begin()
		}
	}
	if c.s.agent != nil {
		t.start = func(done func(*wire.KeyAnswer, error)) { c.relay().subscribe(kind, names, done, replied) }
	}
	return t, nil
}

var errNoChannel = refusal("NOPERM No permissions to access a channel")

// mayHear reports whether the user may subscribe to a channel or pattern. Of events of keys users
// with a prefix get those of their own; see hears.
func (c *conn) mayHear(name string) bool {
	return strings.HasPrefix(strings.TrimPrefix(name, shardMark), c.prefix) || strings.HasPrefix(name, keyEvents)
}

// unsubscribe is UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE [name …], without names all.
func unsubscribe(c *conn, a [][]byte) (*task, error) {
	kind, names := strings.ToLower(string(a[0])), a[1:]
	return &task{after: func(*conn) {}, reply: func(w *writer, _ []*wire.KeyReply) {
		undone := strings.Replace(kind, "un", "", 1)
		var set map[string]bool
		if c.sub != nil {
			set = c.sub.sets[undone]
		}
		if len(names) == 0 {
			for name := range set {
				names = append(names, []byte(name))
			}
		}
		if len(names) == 0 {
			w.changed(kind, nil, c.sub.countOf(undone))
		}
		for _, name := range names {
			if set[string(name)] {
				delete(set, string(name))
				c.s.audience.add(undone, string(name), -1)
				c.charge(-subscriptionBytes - 2*len(name))
			}
			w.changed(kind, name, c.sub.countOf(undone))
		}
		if c.sub != nil && c.sub.relay != nil {
			c.sub.relay.unsubscribe(kind, names)
		}
	}}, nil
}

// only reports whether the client may send nothing but what concerns its subscriptions: in RESP2
// other replies look like messages.
func (s *subscriber) only(resp3 bool) bool { return !resp3 && s.count() > 0 }

// subscriberCommands are those that it may send.
var subscriberCommands = []string{"subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe", "ping", "quit"}

// push begins n parts that no command asked for: in RESP2 they look like a reply.
func (w *writer) push(n int) {
	if w.resp3 {
		w.head('>', int64(n))
		return
	}
	w.array(n)
}

// changed confirms a change of one subscription, and says how many there are now.
func (w *writer) changed(kind string, name []byte, count int) {
	w.push(3)
	w.text(kind)
	if name == nil {
		w.null()
	} else {
		w.bulk(name)
	}
	w.number(int64(count))
}

// pubsub is PUBSUB NUMSUB [channel …] or PUBSUB CHANNELS [pattern], or the same with SHARD for sharded
// channels. It asks all nodes.
func pubsub(c *conn, a [][]byte) (*task, error) {
	sub, mark := strings.ToLower(string(a[1])), ""
	if rest, ok := strings.CutPrefix(sub, "shard"); ok {
		sub, mark = rest, shardMark
	}
	args := a[2:]
	switch {
	case sub == "channels" && len(args) == 0:
		args = [][]byte{[]byte("*")}
	case sub == "channels" && len(args) == 1, sub == "numsub":
	default:
		return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try PUBSUB HELP.", clean(a[1]))
	}
	names := make([]string, len(args))
	for i, name := range args {
		if len(name) > wire.KeyBytesMax {
			return nil, errKeySize
		}
		if names[i] = mark + string(name); !c.mayHear(names[i]) {
			return nil, errNoChannel
		}
	}
	var answer reply
	ask := func() (err error) {
		switch {
		case c.s.agent != nil:
			answer, err = c.s.agent.pubsub(a)
		case sub == "channels":
			for _, name := range c.s.cfg.Channels(names[0]) {
				answer.items = append(answer.items, reply{kind: '$', text: []byte(strings.TrimPrefix(name, mark))})
			}
		default:
			for i, count := range c.s.cfg.Subscribers(names) {
				answer.items = append(answer.items, reply{kind: '$', text: args[i]}, reply{kind: ':', text: strconv.AppendInt(nil, int64(count), 10)})
			}
		}
		return err
	}
	return &task{
		start: func(done func(*wire.KeyAnswer, error)) { go func() { done(&wire.KeyAnswer{}, ask()) }() },
		after: func(*conn) {}, // one at a time: the answer may be large
		reply: func(w *writer, _ []*wire.KeyReply) {
			w.array(len(answer.items))
			for _, item := range answer.items {
				if n, err := strconv.ParseInt(string(item.text), 10, 64); item.kind == ':' && err == nil {
					w.number(n)
				} else {
					w.bulk(item.text)
				}
			}
		},
	}, nil
}

// batonFollow is what an agent sends before it subscribes for a client: the place in the log of the
// last message that the client has had, or 0.
func batonFollow(c *conn, a [][]byte) (*task, error) {
	at, err := strconv.ParseUint(string(a[1]), 10, 64)
	if err != nil || c.sub != nil {
		return nil, errSyntax
	}
	return &task{after: func(*conn) {}, reply: func(w *writer, _ []*wire.KeyReply) {
		s := c.subscriber()
		if s.agent, s.after = true, at; at != 0 {
			var ok bool
			if s.next, ok = c.s.feed.after(at); !ok {
				w.err(errMissed)
				return
			}
		}
		if at = max(at, s.place()); at == 0 {
			w.err(errMissed)
			return
		}
		w.number(int64(at))
	}}, nil
}

// subscriberPing is the PING of a client that has subscribed. An agent's reaches the leader: it has
// to know whether this node has news. It is also what messages begin after, as the agent may have
// had to subscribe in several steps.
func subscriberPing(c *conn, text []byte) (*task, error) {
	if !c.sub.agent {
		return say(func(w *writer) { w.pong(text) })
	}
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_EXISTS, Key: []byte(c.prefix + "x")}, func(w *writer, _ *wire.KeyReply) {
		w.pong(strconv.AppendUint(nil, c.sub.place(), 10))
		c.sub.begin()
	})
}

func (w *writer) pong(text []byte) {
	w.push(2)
	w.text("pong")
	w.bulk(text)
}

// errMissed is what an agent reads where a node does not have all messages that it needs.
const errMissed = agentError + "missed"
