package erasure

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/resp"
)

// receivers is how many sessions a route uses so that some of them are in each cell.
const receivers = 8

// batch is the markers that the routes have stored, and the steps that delete them.
type batch struct {
	*cluster
	markers   []marker
	deletions []func()
	spread    []*baton.Session // of storeInManySessions
	crossed   bool             // a message has gone to another cell
}

// store runs each route once.
func (c *cluster) store() *batch {
	b := &batch{cluster: c}
	b.storeKeys()
	b.storeItems()
	b.storeListings()
	b.storeReplies()
	b.storePushes()
	b.storeInOpenStream()
	b.storeAlarms()
	b.storeMessages()
	b.storeTasks()
	b.storeMembers()
	b.storeInExpiringSession()
	b.storeInManySessions()
	b.storeAndRestore()
	b.storeRedisKeys()
	return b
}

func (b *batch) delete() {
	for _, step := range b.deletions {
		step()
	}
}

// short returns the text of a new marker.
func (b *batch) short(route string) string {
	m := newMarker(route)
	b.markers = append(b.markers, m)
	return m.text()
}

// long returns a new marker in a value that pebble separates from its key, and that compresses well.
func (b *batch) long(route string) string {
	padding := strings.Repeat("padding ", 100)
	return padding + b.short(route+", long") + padding
}

// derived returns a text that a handler turns into a new marker, so that the handler's input does not have the marker.
func (b *batch) derived(route string) string { return strings.ToLower(b.short(route)) }

func (b *batch) later(deletion func()) { b.deletions = append(b.deletions, deletion) }

func (b *batch) callLater(s *baton.Session, name string, in input) {
	b.later(func() { b.call(s, name, in) })
}

// openToClose returns a session that the deletions close. An open session may keep its replies and pushes.
func (b *batch) openToClose() *baton.Session {
	s := b.open()
	b.later(func() { b.must(s.Destroy(b.ctx)) })
	return s
}

func (b *batch) storeKeys() {
	s := b.open()
	for key, value := range map[string]string{"a": b.short("deleted value"), "b": b.long("deleted value"), b.short("deleted key"): "1"} {
		b.put(s, key, value)
		b.later(func() {
			_, _, err := s.Delete(b.ctx, key)
			b.must(err)
		})
	}
	for key, value := range map[string]string{"c": b.short("overwritten value"), "d": b.long("overwritten value")} {
		b.put(s, key, value)
		b.later(func() { b.put(s, key, strings.Repeat("-", len(value))) })
	}
	closed := b.openToClose()
	b.put(closed, b.short("key of a closed session"), b.short("value of a closed session"))
	b.put(closed, "a", b.long("value of a closed session"))

	path := b.newID() + "/keys/" + b.short("key over HTTP")
	b.request(http.MethodPut, path+"?open", rand.Text(), `"`+b.long("value over HTTP")+`"`)
	b.later(func() { b.request(http.MethodDelete, path, rand.Text(), "") })
}

func (b *batch) storeListings() {
	list := func(s *baton.Session, fate string) {
		b.call(s, "set-listing", input{Name: b.short("tag, " + fate), Value: b.short("summary, " + fate)})
	}
	replaced, removed := b.open(), b.open()
	list(replaced, "replaced")
	b.callLater(replaced, "set-listing", input{Name: "other"})
	list(removed, "removed")
	b.callLater(removed, "set-listing", input{})
	list(b.openToClose(), "of a closed session")
}

func (b *batch) storeItems() {
	fill := func(s *baton.Session, fate string) (key string) {
		key = b.short("map key, " + fate)
		b.call(s, "append", input{Value: b.short("list item, " + fate)})
		b.call(s, "append", input{Value: b.long("list item, " + fate)})
		b.call(s, "set-item", input{Name: key, Value: b.long("map item, " + fate)})
		return key
	}
	removed := b.open()
	b.callLater(removed, "delete-item", input{Name: fill(removed, "removed")})
	b.callLater(removed, "trim", input{})

	cleared := b.open()
	fill(cleared, "cleared")
	b.callLater(cleared, "clear", input{})

	fill(b.openToClose(), "closed")

	replaced := b.open()
	b.call(replaced, "append", input{Value: b.long("list item, replaced")})
	b.call(replaced, "set-item", input{Name: "a", Value: b.short("map item, replaced")})
	b.callLater(replaced, "replace-first", input{Value: "new"})
	b.callLater(replaced, "set-item", input{Name: "a", Value: "new"})
}

func (b *batch) storeReplies() {
	b.call(b.openToClose(), "reply", input{Value: b.long("reply to a Go client")})
	failing := input{Value: b.short("error for a Go client")}
	if _, err := method("fail").Call(b.ctx, b.openToClose(), failing); baton.AppCode(err) != "refused" {
		b.t.Fatalf("a handler's error: %v", err)
	}
	for _, keyed := range []bool{false, true} {
		for _, name := range []string{"reply", "fail"} {
			id := b.newID()
			key := ""
			if keyed {
				key = rand.Text()
			}
			value := b.short(fmt.Sprintf("%s over HTTP, keyed: %v", name, keyed))
			b.request(http.MethodPost, id+"/calls/"+name+"?open", key, `{"value":"`+value+`"}`)
			b.later(func() { b.request(http.MethodDelete, id, "", "") })
		}
	}
}

func (b *batch) storePushes() {
	heard := b.openToClose()
	heard.OnPush(func(baton.Push) {})
	b.call(heard, "publish", input{Value: b.long("push to a client")})

	// The client is away, so the push waits for it.
	away := b.open()
	b.must(away.Detach(b.ctx))
	b.request(http.MethodPost, away.ID()+"/calls/publish", "", `{"value":"`+b.short("push in an outbox")+`"}`)
	b.later(func() { b.must(b.admin().CloseSession(b.ctx, admin.SessionAct{ID: away.ID()})) })

	room := b.openWith(b.dial("ada"), baton.OpenOptions{Shared: true})
	b.call(room, "publish", input{Value: b.short("push in a history")})
	b.call(room, "whisper", input{Name: "ada", Value: b.short("private push")})
	b.later(func() { b.must(room.Destroy(b.ctx)) })
}

// storeInOpenStream needs no deletion: the client has read the only copy, and stays connected.
func (b *batch) storeInOpenStream() {
	stream, err := echo.Open(b.ctx, b.open(), b.long("delivered message of an open stream"))
	b.must(err)
	_, err = stream.Recv(b.ctx)
	b.must(err)
}

func (b *batch) storeAlarms() {
	s := b.open()
	b.call(s, "alarm-now", input{Name: b.short("name of a fired alarm"), Value: b.long("payload of a fired alarm")})
	b.awaitWork(s, 1)

	cancelled := input{Name: b.short("name of a cancelled alarm"), Value: b.short("payload of a cancelled alarm")}
	b.call(s, "alarm-later", cancelled)
	b.callLater(s, "cancel-alarm", input{Name: cancelled.Name})

	b.call(s, "alarm-now", input{Name: "fail-" + b.derived("error of failed work"), Value: b.long("payload of failed work")})
	b.awaitFailures(s, 1)
	b.discardLater(s)

	b.call(
		b.openToClose(),
		"alarm-later",
		input{Name: b.short("name of a closed session's alarm"), Value: b.long("payload of a closed session's alarm")},
	)
}

func (b *batch) discardLater(s *baton.Session) {
	b.later(func() {
		_, err := b.admin().DiscardFailures(b.ctx, admin.FailureRequest{ID: s.ID()})
		b.must(err)
	})
}

func (b *batch) storeMessages() {
	sender := b.open()
	closedSender := b.openToClose()
	for range receivers {
		receiver := b.open()
		b.call(sender, "send", input{Name: receiver.ID(), Value: b.long("delivered message")})
		b.awaitWork(receiver, 1)
		b.crossed = b.crossed || b.cellOf(receiver) != b.cellOf(sender)
		b.call(sender, "send", input{Name: b.newID(), Value: b.short("returned message, discarded")})
		b.call(closedSender, "send", input{Name: b.newID(), Value: b.short("returned message, closed")})
	}
	b.awaitFailures(sender, receivers)
	b.awaitFailures(closedSender, receivers)
	b.discardLater(sender)
}

func (b *batch) storeTasks() {
	s := b.open()
	b.call(s, "task-finish", input{Name: b.short("task key"), Value: b.long("task input"), Result: b.derived("task result")})
	b.call(s, "task-give-up", input{Result: b.derived("task error")})
	b.call(s, "task-checkpoint", input{Result: b.derived("task checkpoint")})
	b.awaitWork(s, 3)

	closed := b.openToClose()
	b.call(closed, "task-emit", input{Result: b.derived("task output")})
	b.awaitWork(closed, 1)
}

func (b *batch) storeMembers() {
	room := b.openWith(b.dial(b.short("user who has opened a session")), baton.OpenOptions{Shared: true})
	member, err := b.dial(b.short("member")).Resume(b.ctx, room.ID(), room.Secret())
	b.must(err)
	b.call(member, "reply", input{Value: b.short("reply to a member")})
	b.later(func() { b.must(room.Destroy(b.ctx)) })
}

func (b *batch) storeInExpiringSession() {
	s := b.openWith(b.client, baton.OpenOptions{TTL: 20 * time.Second})
	b.put(s, b.short("key of an expired session"), b.long("value of an expired session"))
	b.call(s, "append", input{Value: b.short("item of an expired session")})
	b.call(s, "publish", input{Value: b.short("push of an expired session")})
	b.request(http.MethodPost, s.ID()+"/calls/reply", rand.Text(), `{"value":"`+b.short("keyed reply of an expired session")+`"}`)
	b.must(s.Detach(b.ctx))
	b.later(func() {
		b.await(func() error {
			if _, err := b.admin().Session(b.ctx, s.ID()); err == nil || baton.CodeOf(err).Retryable() {
				return errors.Join(errors.New("the session has not expired"), err)
			}
			return nil
		})
	})
}

// storeInManySessions prepares sessions of which some move when the cells are balanced.
func (b *batch) storeInManySessions() {
	for range receivers {
		s := b.openToClose()
		b.put(s, b.short("key of a session that may move"), b.long("value of a session that may move"))
		b.call(s, "append", input{Value: b.short("item of a session that may move")})
		b.call(s, "publish", input{Value: b.short("push of a session that may move")})
		b.call(
			s,
			"set-listing",
			input{Name: b.short("tag of a session that may move"), Value: b.short("summary of a session that may move")},
		)
		b.request(http.MethodPost, s.ID()+"/calls/reply", rand.Text(), `{"value":"`+b.short("keyed reply of a session that may move")+`"}`)
		b.spread = append(b.spread, s)
	}
}

func (b *batch) storeAndRestore() {
	s := b.open()
	b.put(s, "a", b.long("value of a restored session"))
	backup := filepath.Join(b.t.TempDir(), "backup")
	b.command("snapshot", "save", backup)
	b.put(s, "b", b.long("value that a restore overwrites"))
	b.call(s, "append", input{Value: b.short("item that a restore overwrites")})
	b.request(http.MethodPost, s.ID()+"/calls/reply", rand.Text(), `{"value":"`+b.short("keyed reply that a restore overwrites")+`"}`)
	b.later(func() {
		b.command("session", "restore", s.ID(), "--from", backup, "--overwrite")
		b.request(http.MethodDelete, s.ID()+"/keys/a", "", "")
	})

	aborted := b.beginRestore("value of an aborted restore")
	_, err := b.admin().EndRestore(b.ctx, admin.RestoreEnd{RestoreRef: aborted, Abort: true})
	b.must(err)
}

// beginRestore stages one page of a restore. Without further requests the cluster drops the page after a minute.
func (b *batch) beginRestore(route string) admin.RestoreRef {
	nonce, err := admin.NewNonce()
	b.must(err)
	ref, err := b.admin().BeginRestore(b.ctx, admin.RestoreRequest{
		ID:         b.newID(),
		Nonce:      nonce,
		SecretHash: admin.HashSecret(make([]byte, 32)),
		TTLUS:      uint64(time.Hour.Microseconds()),
		Bytes:      4 << 10,
	})
	b.must(err)
	page, err := proto.Marshal(&wire.RestorePage{Keys: []*wire.Change{{Key: "a", Value: []byte(b.long(route))}}})
	b.must(err)
	b.must(b.admin().StageRestore(b.ctx, admin.RestorePage{RestoreRef: ref, Content: page}))
	return ref
}

// dialRedis returns a connection to the first node's Redis port.
func (c *cluster) dialRedis() *resp.Conn {
	conn, err := net.Dial("tcp", c.redis)
	c.must(err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return resp.NewConn(conn)
}

func (b *batch) storeRedisKeys() {
	conn := b.dialRedis()
	do := func(command ...string) {
		b.t.Helper()
		if _, err := conn.Do(command...); err != nil {
			b.t.Fatalf("%s: %v", command[0], err)
		}
	}
	// route runs a command on a new key, and the deletion later on the same key.
	route := func(name string, command []string, deletion ...string) {
		key := b.short("name of a Redis key, " + name)
		do(append([]string{command[0], key}, command[1:]...)...)
		b.later(func() { do(append([]string{deletion[0], key}, deletion[1:]...)...) })
	}
	route("DEL", []string{"SET", b.long("Redis string")}, "DEL")
	route("GETDEL", []string{"SET", b.short("answer of GETDEL")}, "GETDEL")
	route("LPOP", []string{"RPUSH", b.long("answer of LPOP")}, "LPOP")
	route("hash", []string{"HSET", b.short("Redis field"), b.long("value of a Redis field")}, "UNLINK")
	route("set", []string{"SADD", b.short("member of a Redis set")}, "DEL")
	route("sorted set", []string{"ZADD", "1", b.short("member of a sorted set")}, "DEL")
	route("expiry", []string{"SET", b.long("expired Redis string")}, "PEXPIRE", "1")

	kept := b.newID()
	field := b.short("deleted Redis field")
	do("HSET", kept+":hash", "kept", "1", field, b.short("value of a deleted Redis field"))
	do("SET", kept+":string", b.short("answer of GETSET"))
	do("SET", kept+":multi", b.short("answer of MULTI"))
	do("SET", kept+":script", b.short("answer of a script"))
	do("PUBLISH", b.short("Redis channel"), b.short("published message"))
	b.later(func() {
		do("HDEL", kept+":hash", field)
		do("EVAL", "return redis.call('GETDEL', KEYS[1])", "1", kept+":script")
		do("MULTI")
		do("GETDEL", kept+":multi")
		_, _ = conn.Do("EXEC") // reads the head of the array, which the client takes for an error
		_, err := conn.Receive()
		b.must(err)
		do("GETSET", kept+":string", "new")
	})
}
