package redis

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// handleConfig handles CONFIG GET pattern… for the few settings that the cluster shares with
// Redis, and CONFIG SET for key events.
func handleConfig(c *conn, args [][]byte) (*task, error) {
	c.work += commandBytes(args) * 100 // each pattern is matched several times
	if commandBytes(args) > inlineBytesMax {
		return nil, errCommandSize
	}
	if len(args) == 4 && bytes.EqualFold(args[1], []byte("set")) && bytes.EqualFold(args[2], []byte(settingEvents)) {
		if len(bytes.Trim(args[3], keyEventFlags)) > 0 {
			return nil, unsupported{"command:config", "ERR the only events of keys are E, g and x: that a key has expired or was deleted"}
		}
		return okTask() // these events are always sent
	}
	if !bytes.EqualFold(args[1], []byte("get")) || len(args) == 2 {
		return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try CONFIG HELP.", sanitizeLine(args[1]))
	}
	var found []string
	for _, setting := range [][2]string{{"appendfsync", "always"}, {"appendonly", "yes"}, {"databases", strconv.Itoa(keyspace.Databases)}, {"maxmemory-policy", "noeviction"}, {settingEvents, keyEventFlags}} {
		if slices.ContainsFunc(args[2:], func(pattern []byte) bool {
			ok, err := path.Match(strings.ToLower(string(pattern)), setting[0])
			return ok && err == nil
		}) {
			found = append(found, setting[:]...)
		}
	}
	return localTask(func(w *writer) {
		w.writeMapHeader(len(found) / 2)
		for _, text := range found {
			w.writeBulkString(text)
		}
	})
}

// settingEvents is the Redis setting that selects key events, and keyEventFlags is its fixed value.
const (
	settingEvents = "notify-keyspace-events"
	keyEventFlags = "gxE"
)

// handleTime handles TIME, which replies with seconds and microseconds.
func handleTime(c *conn, _ [][]byte) (*task, error) {
	now := c.s.cfg.Now().UnixMicro()
	return localTask(func(w *writer) {
		w.writeArrayHeader(2)
		w.writeBulkString(strconv.FormatInt(now/1_000_000, 10))
		w.writeBulkString(strconv.FormatInt(now%1_000_000, 10))
	})
}

func handleCommandCommand(c *conn, args [][]byte) (*task, error) {
	if len(args) == 1 {
		c.work += len(commands) * workCommand / 4
		return localTask(func(w *writer) {
			w.writeArrayHeader(len(commands))
			for name, cmd := range commands {
				w.writeArrayHeader(6)
				w.writeBulkString(name)
				w.writeInteger(int64(cmd.arity))
				w.writeArrayHeader(0)
				w.writeInteger(int64(cmd.keys[0]))
				w.writeInteger(int64(cmd.keys[1]))
				w.writeInteger(int64(min(cmd.keys[0], 1)))
			}
		})
	}
	switch strings.ToLower(string(args[1])) {
	case "count":
		return localTask(func(w *writer) { w.writeInteger(int64(len(commands))) })
	case "docs":
		return localTask(func(w *writer) { w.writeMapHeader(0) })
	}
	return nil, refusef("ERR unknown subcommand '%s'. Try COMMAND HELP.", sanitizeLine(args[1]))
}

// handleClient handles CLIENT subcommand [argument …].
func handleClient(c *conn, args [][]byte) (*task, error) {
	var err error
	switch sub, rest := strings.ToLower(string(args[1])), args[2:]; {
	case sub == "id" && len(rest) == 0:
		return localTask(func(w *writer) { w.writeInteger(c.id) })
	case sub == "getname" && len(rest) == 0:
		name := &wire.KeyReply{Value: []byte(c.name), None: c.name == ""}
		return localTask(func(w *writer) { writeValue(w, name) })
	case sub == "setname" && len(rest) == 1:
		err = c.setClientListName(&c.name, rest[0], "Client names")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-name")):
		err = c.setClientListName(&c.library, rest[1], "lib-name")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-ver")):
		err = c.setClientListName(&c.libVer, rest[1], "lib-ver")
	case sub == "list" && c.user.prefix != "":
		err = errNoPerm
	case sub == "list" && len(rest) == 0:
		list := c.s.formatClientList()
		c.work += len(list) * 10
		return &task{size: len(list), reply: func(w *writer, _ []*wire.KeyReply) { w.writeBulkString(list) }}, nil
	case sub == "maint_notifications":
		return handleMaintNotifications(c, args)
	case sub == "tracking":
		return handleClientTracking(c, rest)
	case sub == "caching":
		return handleClientCaching(c, rest)
	case (sub == "no-evict" || sub == "no-touch") && len(rest) == 1: // no key is ever evicted
	default: // replying OK would hide that the subcommand has no effect
		err = refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", sanitizeLine(args[1]))
		if slices.Contains([]string{"reply", "kill", "pause", "unpause", "unblock"}, sub) { // the others are probes
			err = unsupported{"command:client", err.Error()}
		}
	}
	if err != nil {
		return nil, err
	}
	return okTask()
}

// nameBytesMax bounds the name of a client and the name of its library.
const nameBytesMax = 256

// setClientListName validates and sets a name that CLIENT LIST shows. label identifies it in errors.
func (c *conn) setClientListName(name *string, b []byte, label string) error {
	switch {
	case len(b) > nameBytesMax:
		return refusef("ERR %s cannot have more than %d bytes.", label, nameBytesMax)
	case slices.ContainsFunc(b, func(c byte) bool { return c < '!' || c > '~' }):
		return refusef("ERR %s cannot contain spaces, newlines or special characters.", label)
	}
	c.self.Lock()
	defer c.self.Unlock()
	*name = string(b)
	return nil
}

// formatClientList returns the reply to CLIENT LIST: one line per connection.
func (s *Server) formatClientList() string {
	var b strings.Builder
	for _, c := range s.listConns() {
		c.self.Lock()
		fmt.Fprintf(&b, "id=%d addr=%s name=%s age=%d db=%d lib-name=%s lib-ver=%s\n",
			c.id, c.RemoteAddr(), c.name, int(time.Since(c.since).Seconds()), c.db, c.library, c.libVer)
		c.self.Unlock()
	}
	return b.String()
}

// handleMaintNotifications handles CLIENT MAINT_NOTIFICATIONS, which requests notice of planned
// restarts. Clients that mishandle the notification get Redis's error for an unknown subcommand.
func handleMaintNotifications(c *conn, args [][]byte) (*task, error) {
	on := len(args) > 2 && bytes.EqualFold(args[2], []byte("on"))
	if on && (!c.supportsMoving() || !c.resp3) {
		return nil, refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", sanitizeLine(args[1]))
	}
	// c is marked busy, so no notification can precede the reply.
	c.noAddr = len(args) > 4 && bytes.EqualFold(args[4], []byte("none"))
	c.notify.Store(on)
	return okTask()
}
