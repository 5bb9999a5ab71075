package redis

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Copied counts the keys that CopyKeys examined, by outcome.
type Copied struct {
	Copied  int `json:"copied"`
	Present int `json:"present"` // keys that already existed in the target, and were left unchanged
	Expired int `json:"expired"` // keys that expired during the copy
	Other   int `json:"other"`   // keys of another type, for example streams
	Refused int `json:"refused"` // keys that the target refused, for example as too large
	// Reason is the error for the last refused key.
	Reason string `json:"reason,omitempty"`
}

// CopyKeys copies the keys that match pattern, with their remaining TTLs. Keys that exist in the
// target are assumed to be newer and are kept. progress may be nil.
func CopyKeys(ctx context.Context, from, to Remote, pattern string, progress func(Copied)) (Copied, error) {
	var n Copied
	source, err := from.dial(ctx)
	if err != nil {
		return n, err
	}
	defer source.Close()
	target, err := to.dial(ctx)
	if err != nil {
		return n, err
	}
	defer target.Close()
	defer context.AfterFunc(ctx, func() {
		_ = source.Close()
		_ = target.Close()
	})()
	for cursor := []byte("0"); ; {
		page, err := source.roundTrip([]byte("SCAN"), cursor, []byte("MATCH"), []byte(pattern), []byte("COUNT"), []byte("500"))
		if err == nil {
			err = page.err()
		}
		if err == nil && len(page.items) != 2 {
			err = errReply
		}
		if err == nil {
			err = n.copyPage(source, target, page.items[1].items)
		}
		if err != nil {
			return n, errors.Join(ctx.Err(), err)
		}
		if progress != nil {
			progress(n)
		}
		if cursor = page.items[0].text; string(cursor) == "0" {
			return n, nil
		}
	}
}

// copyPage copies one page of keys, with one round trip for each step.
func (n *Copied) copyPage(source, target *link, keys []reply) error {
	for _, k := range keys {
		source.bufferCommand([]byte("PTTL"), k.text)
		source.bufferCommand([]byte("GET"), k.text)
	}
	replies, err := source.readReplies(2 * len(keys))
	if err != nil {
		return err
	}
	sent := 0
	var others []int
	for i, k := range keys {
		ttl, value := replies[2*i].text, &replies[2*i+1]
		switch {
		case value.kind == '-':
			others = append(others, i)
		case value.null || string(ttl) == "-2" || string(ttl) == "0":
			n.Expired++
		case len(value.text) > wire.ValueBytesMax:
			n.countRefusal(string(errValueSize))
		default:
			args := [][]byte{[]byte("SET"), k.text, value.text, []byte("NX")}
			if string(ttl) != "-1" {
				args = append(args, []byte("PX"), ttl)
			}
			target.bufferCommand(args...)
			sent++
		}
	}
	taken, err := target.readReplies(sent)
	if err != nil {
		return err
	}
	for i := range taken {
		n.countReply(&taken[i])
	}
	for _, i := range others {
		if err := n.copyCollection(source, target, keys[i].text, replies[2*i].text); err != nil {
			return err
		}
	}
	return nil
}

// copying maps each collection type to the commands that read and write a whole key.
var copying = map[string][2]string{
	"hash": {"HGETALL", "HSET"},
	"set":  {"SMEMBERS", "SADD"},
	"list": {"LRANGE 0 -1", "RPUSH"},
	"zset": {"ZRANGE 0 -1 WITHSCORES", "ZADD"},
}

// copyCollection copies a key that is not a string.
func (n *Copied) copyCollection(source, target *link, key, ttl []byte) error {
	kind, err := source.roundTrip([]byte("TYPE"), key)
	if err != nil {
		return err
	}
	how, ok := copying[string(kind.text)]
	switch {
	case string(kind.text) == "none":
		n.Expired++
		return nil
	case !ok:
		n.Other++
		return nil
	}
	read := bytes.Fields([]byte(how[0]))
	fields, err := source.roundTrip(slices.Insert(read, 1, key)...)
	if err != nil {
		return err
	}
	if len(fields.items) == 0 {
		n.Expired++
		return nil
	}
	if how[1] == "ZADD" { // ZADD takes each score before its member
		for i := 0; i+1 < len(fields.items); i += 2 {
			fields.items[i], fields.items[i+1] = fields.items[i+1], fields.items[i]
		}
	}
	there, err := target.roundTrip([]byte("EXISTS"), key)
	if err != nil {
		return err
	}
	if string(there.text) == "1" {
		n.Present++
		return nil
	}
	args, size := [][]byte{[]byte(how[1]), key}, 0
	for _, f := range fields.items {
		args = append(args, f.text)
		size += len(f.text)
	}
	if size > wire.ValueBytesMax {
		n.countRefusal(string(errValueSize))
		return nil
	}
	target.bufferCommand([]byte("MULTI"))
	target.bufferCommand(args...)
	answers := 3
	if string(ttl) != "-1" {
		target.bufferCommand([]byte("PEXPIRE"), key, ttl)
		answers++
	}
	target.bufferCommand([]byte("EXEC"))
	taken, err := target.readReplies(answers)
	if err != nil {
		return err
	}
	last := &taken[len(taken)-1]
	if len(last.items) > 0 {
		last = &last.items[0]
	}
	n.countReply(last)
	return nil
}

func (n *Copied) countRefusal(reason string) {
	n.Refused++
	n.Reason = reason
}

func (n *Copied) countReply(r *reply) {
	switch {
	case r.kind == '-':
		n.countRefusal(string(r.text))
	case r.null:
		n.Present++
	default:
		n.Copied++
	}
}

// readReplies flushes the buffered commands and reads count replies.
func (l *link) readReplies(count int) ([]reply, error) {
	if err := l.w.Flush(); err != nil {
		return nil, err
	}
	list := make([]reply, count)
	for i := range list {
		var err error
		if list[i], err = l.readReply(0); err != nil {
			return nil, err
		}
	}
	return list, nil
}
