package redis

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// config handles CONFIG GET pattern… for the few settings that the cluster shares with Redis, and
// CONFIG SET for key events.
func config(c *conn, args [][]byte) (*task, error) {
	c.work += commandBytes(args) * 100 // each pattern is matched several times
	if commandBytes(args) > inlineBytesMax {
		return nil, errCommandSize
	}
	if len(args) == 4 && bytes.EqualFold(args[1], []byte("set")) && bytes.EqualFold(args[2], []byte(settingEvents)) {
		if len(bytes.Trim(args[3], keyEventFlags)) > 0 {
			return nil, refusal("ERR the only events of keys are E, g and x: that a key has expired or was deleted")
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
		w.pairs(len(found) / 2)
		for _, text := range found {
			w.text(text)
		}
	})
}

// settingEvents is the Redis setting that selects key events, and keyEventFlags is its fixed value.
const (
	settingEvents = "notify-keyspace-events"
	keyEventFlags = "gxE"
)

// timeCommand handles TIME, which replies with seconds and microseconds.
func timeCommand(c *conn, _ [][]byte) (*task, error) {
	now := c.s.cfg.Now().UnixMicro()
	return localTask(func(w *writer) {
		w.array(2)
		w.text(strconv.FormatInt(now/1_000_000, 10))
		w.text(strconv.FormatInt(now%1_000_000, 10))
	})
}

func listCommands(c *conn, args [][]byte) (*task, error) {
	if len(args) == 1 {
		c.work += len(commands) * workCommand / 4
		return localTask(func(w *writer) {
			w.array(len(commands))
			for name, cmd := range commands {
				w.array(6)
				w.text(name)
				w.number(int64(cmd.arity))
				w.array(0)
				w.number(int64(cmd.keys[0]))
				w.number(int64(cmd.keys[1]))
				w.number(int64(min(cmd.keys[0], 1)))
			}
		})
	}
	switch strings.ToLower(string(args[1])) {
	case "count":
		return localTask(func(w *writer) { w.number(int64(len(commands))) })
	case "docs":
		return localTask(func(w *writer) { w.pairs(0) })
	}
	return nil, refusef("ERR unknown subcommand '%s'. Try COMMAND HELP.", sanitizeLine(args[1]))
}

// client handles CLIENT subcommand [argument …].
func client(c *conn, args [][]byte) (*task, error) {
	var err error
	switch sub, rest := strings.ToLower(string(args[1])), args[2:]; {
	case sub == "id" && len(rest) == 0:
		return localTask(func(w *writer) { w.number(c.id) })
	case sub == "getname" && len(rest) == 0:
		name := &wire.KeyReply{Value: []byte(c.name), None: c.name == ""}
		return localTask(func(w *writer) { value(w, name) })
	case sub == "setname" && len(rest) == 1:
		err = c.setName(&c.name, rest[0], "Client names")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-name")):
		err = c.setName(&c.library, rest[1], "lib-name")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-ver")):
		err = c.setName(&c.libVer, rest[1], "lib-ver")
	case sub == "list" && c.user.prefix != "":
		err = errNoPerm
	case sub == "list" && len(rest) == 0:
		list := c.s.list()
		c.work += len(list) * 10
		return &task{size: len(list), reply: func(w *writer, _ []*wire.KeyReply) { w.text(list) }}, nil
	case sub == "maint_notifications":
		return maintNotifications(c, args)
	case sub == "tracking":
		return clientTracking(c, rest)
	case sub == "caching":
		return clientCaching(c, rest)
	case (sub == "no-evict" || sub == "no-touch") && len(rest) == 1: // no key is ever evicted
	default: // replying OK would hide that the subcommand has no effect
		err = refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", sanitizeLine(args[1]))
	}
	if err != nil {
		return nil, err
	}
	return okTask()
}

// nameBytesMax bounds the name of a client and the name of its library.
const nameBytesMax = 256

// setName validates and sets a name that CLIENT LIST shows. label identifies it in errors.
func (c *conn) setName(name *string, b []byte, label string) error {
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

// list returns the reply to CLIENT LIST: one line per connection.
func (s *Server) list() string {
	var b strings.Builder
	for _, c := range s.all() {
		c.self.Lock()
		fmt.Fprintf(&b, "id=%d addr=%s name=%s age=%d db=%d lib-name=%s lib-ver=%s\n",
			c.id, c.RemoteAddr(), c.name, int(time.Since(c.since).Seconds()), c.db, c.library, c.libVer)
		c.self.Unlock()
	}
	return b.String()
}

// maintNotifications handles CLIENT MAINT_NOTIFICATIONS, which requests notice of planned restarts. Clients
// that mishandle the notification get Redis's error for an unknown subcommand.
func maintNotifications(c *conn, args [][]byte) (*task, error) {
	on := len(args) > 2 && bytes.EqualFold(args[2], []byte("on"))
	if on && (!c.supportsMoving() || !c.resp3) {
		return nil, refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", sanitizeLine(args[1]))
	}
	// c is marked busy, so no notification can precede the reply.
	c.noAddr = len(args) > 4 && bytes.EqualFold(args[4], []byte("none"))
	c.notify.Store(on)
	return okTask()
}
