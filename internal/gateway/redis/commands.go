package redis

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// refusal is an error as the client reads it.
type refusal string

func (r refusal) Error() string { return string(r) }

// unsupported is a refusal that Redis does not have. Scripts cannot catch it, as they would go on
// in another way than in Redis.
type unsupported string

func (u unsupported) Error() string { return string(u) }

func refusef(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

var (
	errSyntax     = refusal("ERR syntax error")
	errNotInteger = refusal("ERR value is not an integer or out of range")
	errNoAuth     = refusal("NOAUTH Authentication required.")
	errWrongPass  = refusal("WRONGPASS invalid username-password pair or user is disabled.")

	errNoMajority = refusal("CLUSTERDOWN no majority of the nodes has answered in time; a write may still take effect")

	errClients     = refusal("ERR max number of clients reached")
	errNoPerm      = refusal("NOPERM No permissions to access a key")
	errKeySize     = unsupported("ERR a key has 1 to " + strconv.Itoa(wire.KeyBytesMax) + " bytes")
	errValueSize   = unsupported("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
	errCommandSize = unsupported("ERR the command is too large")
)

// say makes a task whose reply depends on nothing in the key space.
func say(reply func(*writer)) (*task, error) {
	return &task{reply: func(w *writer, _ []*wire.KeyReply) { reply(w) }}, nil
}

func sayOK() (*task, error) { return say((*writer).ok) }

func failed(err error) *task {
	t, _ := say(func(w *writer) { w.err(err.Error()) })
	return t
}

// task makes a command's task. What concerns the connection itself takes effect here.
func (c *conn) task(args [][]byte) *task {
	cmd := lookup(args[0])
	var err error
	switch {
	case c.user == nil && (cmd == nil || !slices.Contains([]string{"hello", "auth", "quit"}, cmd.name)):
		err = errNoAuth
	case cmd == nil:
		err = unknown(args)
	case !cmd.accepts(len(args)):
		err = wrongCount(args)
	case c.sub.only(c.resp3) && !slices.Contains(subscriberCommands, cmd.name):
		err = refusef("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context", cmd.name)
	case c.tx.open && !slices.Contains(transactionCommands, cmd.name):
		if err = c.tx.enqueue(cmd, args); err == nil {
			return &task{reply: func(w *writer, _ []*wire.KeyReply) { w.simple("QUEUED") }}
		}
	default:
		t, err := c.parse(cmd, args)
		if err != nil {
			t = failed(err)
		}
		c.track(cmd, args, t)
		return t
	}
	c.tx.spoilt = c.tx.open
	return failed(err)
}

// parse makes the task of a command with the right number of arguments. Its operations have the
// names that keys have in the cluster. If the user may not run them, the task has an error.
func (c *conn) parse(cmd *command, args [][]byte) (*task, error) {
	t, err := cmd.parse(c, args)
	if err != nil {
		return nil, err
	}
	if t.size += commandBytes(args); len(t.ops) == 0 || t.err != nil {
		return t, nil
	}
	if !c.user.permits(t.ops) {
		t.err = errNotPermitted
		return t, nil
	}
	if t.forward != nil || t.transaction { // their keys are placed already
		return t, nil
	}
	if t.ops, err = c.db.place(t.ops); err != nil {
		return nil, err
	}
	return t, checkSize(t.ops)
}

func wrongCount(args [][]byte) error {
	return refusef("ERR wrong number of arguments for '%s' command", strings.ToLower(string(args[0])))
}

// unknown says what Redis says.
func unknown(args [][]byte) error {
	var b strings.Builder
	for _, a := range args[1:] {
		if b.Len() >= 128 {
			break
		}
		fmt.Fprintf(&b, "'%s' ", clean(a[:min(len(a), 128-b.Len())]))
	}
	return refusef("ERR unknown command '%s', with args beginning with: %s", clean(args[0][:min(len(args[0]), 128)]), b.String())
}

// cleanBytesMax bounds a line with text of a client.
const cleanBytesMax = 64 << 10

// clean makes bytes fit for a line of the protocol.
func clean(b []byte) string {
	line := bytes.Clone(b[:min(len(b), cleanBytesMax)])
	for i, c := range line {
		if c == '\r' || c == '\n' {
			line[i] = ' '
		}
	}
	return string(line)
}

// redisVersion is the version whose commands and errors the gateway has.
const redisVersion = "7.2.0"

func quit(*conn, [][]byte) (*task, error) {
	t, err := sayOK()
	t.after = func(c *conn) { c.closing = true }
	return t, err
}

func ping(c *conn, args [][]byte) (*task, error) {
	if len(args) < 3 && (c.sub.only(c.resp3) || c.sub != nil && c.sub.agent) {
		return subscriberPing(c, append(args, nil)[1])
	}
	switch len(args) {
	case 1:
		return say(func(w *writer) { w.simple("PONG") })
	case 2:
		return say(func(w *writer) { w.bulk(args[1]) })
	}
	return nil, refusal("ERR wrong number of arguments for 'ping' command")
}

func echo(_ *conn, a [][]byte) (*task, error) { return say(func(w *writer) { w.bulk(a[1]) }) }
