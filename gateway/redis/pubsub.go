package redis

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// The work of a PUBSUB command, which writes a log entry and calls all nodes,
// and the work of each name in the responses.
const (
	workPubsub = 200_000
	workName   = 1000
)

// handlePubSub handles PUBSUB NUMSUB [channel …], PUBSUB CHANNELS [pattern], their
// SHARD variants, and PUBSUB NUMPAT. It queries all nodes.
func handlePubSub(c *conn, a [][]byte) (*task, error) {
	sub, mark, names, u := strings.ToLower(string(a[1])), "", a[2:], c.user
	if rest, ok := strings.CutPrefix(sub, "shard"); ok {
		sub, mark = rest, shardMark
	}
	var ask func() reply
	switch {
	case sub == "channels" && len(names) == 0:
		ask = func() reply { return u.listChannels(mark, u.prefix+"*") }
	case sub == "channels" && len(names) == 1:
		ask = func() reply { return u.listChannels(mark, string(names[0])) }
	case sub == "numsub" && len(names) <= subscriptionsMax:
		ask = func() reply { return u.listSubscriberCounts(mark, names) }
	case sub == "numpat" && len(names) == 0 && mark == "":
		ask = func() reply { return integerReply(len(u.listChannels(patternMark, u.prefix+"*").items)) }
	default:
		return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try PUBSUB HELP.", sanitizeLine(a[1]))
	}
	for _, name := range names {
		switch {
		case len(name) > wire.KeyBytesMax:
			return nil, errKeySize
		case !bytes.HasPrefix(name, []byte(u.prefix)):
			return nil, errNoChannel
		}
	}
	c.work += workPubsub + len(names)*workName
	c.waitForWorkShare()
	var answer reply
	run := func() (err error) {
		if c.s.agent != nil {
			answer, err = c.s.agent.forwardPubSub(a)
		} else {
			answer = ask()
		}
		return err
	}
	return &task{
		start: func(done func(*wire.KeyAnswer, error)) { go func() { done(nil, run()) }() },
		after: func(*conn) {}, // delays later commands until this reply is written, because it may be large
		reply: func(w *writer, _ []*wire.KeyReply) { w.writeParsedReply(&answer) },
	}, nil
}

func integerReply(n int) reply { return reply{kind: ':', text: strconv.AppendInt(nil, int64(n), 10)} }

// listChannels lists the subscribed channels that match the pattern. mark is the internal
// prefix of their kind, such as shardMark. Other nodes filter only by the pattern's literal
// prefix, so that the user is charged for the matching here.
func (u *user) listChannels(mark, pattern string) reply {
	list := reply{kind: '*'}
	start := pattern[:strings.IndexAny(pattern+"*", `*?[\`)]
	u.listing.Lock()
	defer u.listing.Unlock()
	for _, name := range u.s.cfg.Channels(mark + start) {
		name = strings.TrimPrefix(name, mark)
		u.runPacedMatch(&u.commands, workName+keyspace.MatchGlobWork(pattern, name), func() {
			if keyspace.MatchGlob(pattern, name) {
				list.items = append(list.items, reply{kind: '$', text: []byte(name)})
			}
		})
	}
	return list
}

// listSubscriberCounts lists channels and the numbers of their subscribers.
func (u *user) listSubscriberCounts(mark string, channels [][]byte) reply {
	list, names := reply{kind: '*'}, make([]string, len(channels))
	for i, name := range channels {
		names[i] = mark + string(name)
	}
	for i, count := range u.s.cfg.Subscribers(names) {
		list.items = append(list.items, reply{kind: '$', text: channels[i]}, integerReply(count))
	}
	return list
}

// writeParsedReply writes a parsed reply that consists of numbers, strings and lists.
func (w *writer) writeParsedReply(r *reply) {
	switch r.kind {
	case '*':
		w.writeArrayHeader(len(r.items))
		for i := range r.items {
			w.writeParsedReply(&r.items[i])
		}
	case ':':
		w.writeLine(':', string(r.text))
	default:
		w.writeBulk(r.text)
	}
}
