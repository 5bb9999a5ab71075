package redis

import (
	"bytes"
	"slices"
)

// tracking is the state of client-side caching for a connection.
//
// The gateway does not remember which keys a client has read. But some clients refuse to connect
// without CLIENT TRACKING ON OPTIN. In that mode a client caches only the replies that it announces
// with CLIENT CACHING YES, and the gateway invalidates each of these at once, as Redis may when its
// table is full. So no cache is ever stale, and none is of any use.
type tracking struct {
	on      bool
	caching bool // the client will cache the reply to the next command or transaction
}

var errTracking = refusal(
	"ERR client-side caching is not supported: turn it off in the client, for example with DisableCache in rueidis and valkey-go",
)

// handleClientTracking handles CLIENT TRACKING ON OPTIN or CLIENT TRACKING OFF.
func handleClientTracking(c *conn, options [][]byte) (*task, error) {
	switch mode := string(bytes.ToLower(bytes.Join(options, []byte(" ")))); {
	case mode == "off":
		c.tracking = tracking{}
	case mode == "on optin" && c.resp3:
		c.tracking.on = true
	default:
		return nil, errTracking
	}
	return okTask()
}

// handleClientCaching handles CLIENT CACHING YES.
func handleClientCaching(c *conn, options [][]byte) (*task, error) {
	if !c.tracking.on || !c.resp3 || len(options) != 1 || !bytes.EqualFold(options[0], []byte("yes")) {
		return nil, errTracking
	}
	c.tracking.caching = true
	return okTask()
}

// addInvalidationIfCached adds an invalidation to the reply of t, if the client is about to cache it.
func (c *conn) addInvalidationIfCached(cmd *command, args [][]byte, t *task) {
	if c.tracking.caching && cmd.name != "client" && !c.tx.open {
		c.tracking.caching = false
		t.invalidate = append(t.invalidate, cachedKeys(cmd, args, t)...)
	}
}

// cachedKeys returns the keys of a command, by the names that the client has for them.
func cachedKeys(cmd *command, args [][]byte, t *task) [][]byte {
	switch {
	case t.script != nil:
		return t.script.keys
	case cmd.keys == none:
		return nil
	case cmd.keys == many:
		return args[1:]
	}
	return args[cmd.keys[0] : cmd.keys[1]+1]
}

// writeInvalidation writes the push that makes the client drop keys from its cache.
func (w *writer) writeInvalidation(keys [][]byte) {
	if keys = slices.CompactFunc(slices.Clone(keys), bytes.Equal); len(keys) == 0 || !w.resp3 {
		return
	}
	w.writePushHeader(2)
	w.writeBulkString("invalidate")
	w.writeArrayHeader(len(keys))
	for _, key := range keys {
		w.writeBulk(key)
	}
}
