package redis

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// copyTimeout bounds the wait for the replies to a page. A node without a majority answers after a minute.
const copyTimeout = 2 * time.Minute

// copyLink is a copy's connection to one of its two servers.
type copyLink struct {
	*link
	addr string
	info map[string]string // the fields of INFO and HELLO
}

// dialForCopy returns a connection that closes when ctx ends. It refuses a server that may have only some of the keys.
func dialForCopy(ctx context.Context, to Remote, allowsShard bool) (*copyLink, error) {
	conn, err := to.dial(ctx)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	l := &copyLink{conn, to.Addr, map[string]string{}}
	switch err := l.readInfo(); {
	case err != nil:
		return nil, err
	case len(l.info) == 0:
		return nil, fmt.Errorf("%s refuses INFO and HELLO, so it may be a part of a Redis Cluster: allow one of them", l.addr)
	case l.isShard() && !allowsShard:
		return nil, fmt.Errorf("%s is one shard of a Redis Cluster: run the command for each primary, with --shard", l.addr)
	case l.info["role"] == "slave", l.info["role"] == "replica":
		return nil, fmt.Errorf("%s is a replica, which may lack keys: use its primary", l.addr)
	}
	return l, nil
}

// readInfo asks twice, because a user may lack the right to INFO, and Redis 5 has no HELLO.
func (l *copyLink) readInfo() error {
	replies, err := l.exchange([][][]byte{{[]byte("INFO")}, {[]byte("HELLO"), []byte("2")}})
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(replies[0].text)) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok && replies[0].kind == '$' {
			l.info[name] = value
		}
	}
	for field := replies[1].items; len(field) >= 2; field = field[2:] {
		l.info[string(field[0].text)] = string(field[1].text)
	}
	return nil
}

func (l *copyLink) isShard() bool {
	return l.info["cluster_enabled"] == "1" || l.info["mode"] == "cluster"
}

// exchange sends commands as one pipeline, and returns their replies. It reads while it writes, because a server stops
// reading from a client that does not.
func (l *copyLink) exchange(commands [][][]byte) (replies []reply, err error) {
	_ = l.SetDeadline(time.Now().Add(copyTimeout))
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		for _, command := range commands {
			l.bufferCommand(command...)
		}
		_ = l.w.Flush() // if it fails, so does the read
	})
	replies = make([]reply, len(commands))
	for i := range replies {
		if replies[i], err = l.readReply(0); err != nil {
			_ = l.Close()
			return nil, fmt.Errorf("the connection to %s has failed: %w", l.addr, err)
		}
	}
	return replies, nil
}

// scan sends the matching keys to pages.
func (l *copyLink) scan(ctx context.Context, match string, pages chan<- [][]byte) error {
	for cursor := []byte("0"); ; {
		replies, err := l.exchange([][][]byte{commandOnKey("SCAN COUNT 1000 MATCH", cursor, []byte(match))})
		if err != nil {
			return err
		}
		if len(replies[0].items) != 2 {
			return fmt.Errorf("%s: SCAN for %q: %w", l.addr, match, cmp.Or(replies[0].err(), errReply))
		}
		var keys [][]byte
		for _, key := range replies[0].items[1].items {
			keys = append(keys, key.text)
		}
		for page := range slices.Chunk(keys, pageKeys) {
			select {
			case pages <- page:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if cursor = replies[0].items[0].text; string(cursor) == "0" {
			return nil
		}
	}
}

// readKeys returns an entry for each key. Most keys are strings, which take one round trip.
func (l *copyLink) readKeys(keys [][]byte) (entries []*entry, _ error) {
	asked := time.Now()
	replies, err := l.exchange(slices.Concat(commandForEach("PTTL", keys), commandForEach("GET", keys)))
	if err != nil {
		return nil, err
	}
	var collections []*entry
	for i, key := range keys {
		e, value := &entry{key: key, kind: "string"}, replies[len(keys)+i]
		ttl, err := strconv.ParseInt(string(replies[i].text), 10, 64)
		if ttl >= 0 {
			e.end = asked.Add(time.Duration(min(ttl, ttlMaxMS)) * time.Millisecond)
		}
		switch {
		case err != nil:
			e.problem = "they cannot be read: " + string(replies[i].text)
		case ttl == ttlOfAbsentKey:
		case value.isError("WRONGTYPE"):
			collections = append(collections, e)
		default:
			e.setValue(value)
		}
		entries = append(entries, e)
	}
	return entries, l.readCollections(collections)
}

const (
	ttlOfPermanentKey = -1
	ttlOfAbsentKey    = -2
	// ttlMaxMS is about 250 years, which fit a time.Duration.
	ttlMaxMS = 8e12
)

func (l *copyLink) readCollections(entries []*entry) error {
	err := l.askEach(entries, func(e *entry) [][]byte { return commandOnKey("TYPE", e.key) }, func(e *entry, r reply) {
		if e.kind = string(r.text); e.kind != "none" && keyTypes[e.kind].read == "" {
			e.problem = "their type is not supported: " + e.kind
		}
	})
	if err != nil {
		return err
	}
	entries = slices.DeleteFunc(entries, func(e *entry) bool { return keyTypes[e.kind].read == "" })
	err = l.askEach(entries, func(e *entry) [][]byte { return commandOnKey(keyTypes[e.kind].read, e.key) }, (*entry).setValue)
	if err != nil || l.info["version"] == redisVersion { // fields have had TTLs since Redis 7.4
		return err
	}
	hashes := slices.DeleteFunc(entries, func(e *entry) bool { return e.kind != "hash" || e.args == nil })
	return l.askEach(hashes, fieldTTLsCommand, func(e *entry, r reply) {
		switch {
		case r.kind == '-' && !r.isError("ERR unknown command"):
			e.problem = "the TTLs of their fields cannot be read: " + string(r.text)
		case slices.ContainsFunc(r.items, func(ttl reply) bool { return !bytes.HasPrefix(ttl.text, []byte("-")) }):
			e.problem = "they are hashes whose fields have TTLs of their own, which is not supported"
		}
	})
}

func fieldTTLsCommand(e *entry) [][]byte {
	command := commandOnKey("HTTL FIELDS "+strconv.Itoa(len(e.args)/2), e.key)
	for field := range slices.Chunk(e.args, 2) {
		command = append(command, field[0])
	}
	return command
}

// askEach sends one command for each entry.
func (l *copyLink) askEach(entries []*entry, command func(*entry) [][]byte, take func(*entry, reply)) error {
	var commands [][][]byte
	for _, e := range entries {
		commands = append(commands, command(e))
	}
	replies, err := l.exchange(commands)
	for i, r := range replies {
		take(entries[i], r)
	}
	return err
}

// writeKeys writes entries, and sets the problems of those that the server refuses.
func (l *copyLink) writeKeys(entries []*entry) error {
	var commands [][][]byte
	var subjects []*entry
	for _, e := range entries {
		for _, command := range e.writeCommands() {
			commands, subjects = append(commands, command), append(subjects, e)
		}
	}
	replies, err := l.exchange(commands)
	for i, r := range replies {
		for _, part := range append(r.items, r) {
			if part.kind == '-' {
				subjects[i].problem = cmp.Or(subjects[i].problem, "the target has refused them: "+string(part.text))
			}
		}
	}
	return err
}

func (r *reply) isError(prefix string) bool {
	return r.kind == '-' && bytes.HasPrefix(r.text, []byte(prefix))
}
