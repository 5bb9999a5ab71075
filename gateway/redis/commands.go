package redis

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// refusal is an error reply for the client.
type refusal string

func (r refusal) Error() string { return string(r) }

func refusef(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

var (
	errSyntax     = refusal("ERR syntax error")
	errNotInteger = refusal("ERR value is not an integer or out of range")
	errNoAuth     = refusal("NOAUTH Authentication required.")
	errWrongPass  = refusal("WRONGPASS invalid username-password pair or user is disabled.")

	errNoMajority = refusal("CLUSTERDOWN no majority of the nodes has answered in time; a write may or may not have taken effect")

	errClients     = refusal("ERR max number of clients reached")
	errNoPerm      = refusal("NOPERM No permissions to access a key")
	errKeySize     = unsupported{limitKeySize, "ERR a key has 1 to " + strconv.Itoa(wire.KeyBytesMax) + " bytes"}
	errValueSize   = unsupported{limitValueSize, "ERR string exceeds maximum allowed size (proto-max-bulk-len)"}
	errCommandSize = unsupported{limitCommandSize, "ERR the command is too large"}
)

// localTask returns a task whose reply does not depend on the keyspace.
func localTask(reply func(*writer)) (*task, error) {
	return &task{reply: func(w *writer, _ []*wire.KeyReply) { reply(w) }}, nil
}

func okTask() (*task, error) { return localTask((*writer).writeOK) }

func errorTask(err error) *task {
	t, _ := localTask(func(w *writer) { w.writeFailure(err) })
	return t
}

// commandTask returns a command's task. Changes to the connection's own state take effect
// immediately.
func (c *conn) commandTask(args [][]byte) *task {
	cmd := lookupCommand(args[0])
	var err error
	switch {
	case c.user == nil && (cmd == nil || !slices.Contains([]string{"hello", "auth", "quit"}, cmd.name)):
		err = errNoAuth
	case cmd == nil:
		err = unknownCommandError(args)
	case !cmd.acceptsArgCount(len(args)):
		err = argumentCountError(args)
	case c.sub.isLimitedToPubSub(c.resp3) && !slices.Contains(subscriberCommands, cmd.name):
		err = refusef(
			"ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
			cmd.name,
		)
	case c.tx.open && !slices.Contains(transactionCommands, cmd.name):
		if err = c.tx.enqueue(cmd, args); err == nil {
			return &task{reply: func(w *writer, _ []*wire.KeyReply) { w.writeSimpleString("QUEUED") }}
		}
	default:
		t, err := c.parseCommand(cmd, args)
		if err != nil {
			t = errorTask(err)
		}
		c.addInvalidationIfCached(cmd, args, t)
		return t
	}
	c.tx.spoilt = c.tx.open
	return errorTask(err)
}

// parseCommand returns the task of a command whose argument count is valid. Its operations use
// the keys' names in the cluster. If the user may not run them, the task has an error.
func (c *conn) parseCommand(cmd *command, args [][]byte) (*task, error) {
	t, err := cmd.parse(c, args)
	if err != nil {
		return nil, err
	}
	t.size += commandBytes(args)
	if len(t.ops) == 0 || t.err != nil {
		return t, nil
	}
	if !c.user.mayRunOps(t.ops) {
		t.err = errNotPermitted
		return t, nil
	}
	if t.forward != nil || t.transaction { // their keys are already translated to the cluster's names
		return t, nil
	}
	if t.ops, err = c.db.translateKeys(t.ops); err != nil {
		return nil, err
	}
	return t, checkSize(t.ops)
}

func argumentCountError(args [][]byte) error {
	return refusef("ERR wrong number of arguments for '%s' command", strings.ToLower(string(args[0])))
}

// unknownCommandError returns Redis's error for an unknown command.
func unknownCommandError(args [][]byte) error {
	var b strings.Builder
	for _, a := range args[1:] {
		if b.Len() >= 128 {
			break
		}
		fmt.Fprintf(&b, "'%s' ", sanitizeLine(a[:min(len(a), 128-b.Len())]))
	}
	name := sanitizeLine(args[0][:min(len(args[0]), 128)])
	text := fmt.Sprintf("ERR unknown command '%s', with args beginning with: %s", name, b.String())
	switch name = strings.ToLower(name); {
	case slices.Contains(probes, name):
		return unsupported{text: text}
	case slices.Contains(missingCommands, name):
		return unsupported{"command:" + name, text}
	case strings.Contains(name, "."):
		return unsupported{commandOfModule, text}
	}
	return refusal(text)
}

// cleanBytesMax bounds the client-supplied text in a reply line.
const cleanBytesMax = 64 << 10

// sanitizeLine truncates b and replaces its line breaks, so that it fits a line of the protocol.
func sanitizeLine(b []byte) string {
	line := bytes.Clone(b[:min(len(b), cleanBytesMax)])
	for i, c := range line {
		if c == '\r' || c == '\n' {
			line[i] = ' '
		}
	}
	return string(line)
}

// redisVersion is the Redis version whose commands and errors the gateway
// imitates.
const redisVersion = "7.2.0"

func handleQuit(*conn, [][]byte) (*task, error) {
	t, err := okTask()
	t.after = func(c *conn) { c.closing = true }
	return t, err
}

func handlePing(c *conn, args [][]byte) (*task, error) {
	if len(args) < 3 && (c.sub.isLimitedToPubSub(c.resp3) || c.sub != nil && c.sub.agent) {
		return handleSubscriberPing(c, append(args, nil)[1])
	}
	switch len(args) {
	case 1:
		return localTask(func(w *writer) { w.writeSimpleString("PONG") })
	case 2:
		return localTask(func(w *writer) { w.writeBulk(args[1]) })
	}
	return nil, refusal("ERR wrong number of arguments for 'ping' command")
}

func handleEcho(_ *conn, a [][]byte) (*task, error) {
	return localTask(func(w *writer) { w.writeBulk(a[1]) })
}
