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

// config is CONFIG GET pattern…, for the few settings that the cluster has in common with a
// Redis.
func config(c *conn, args [][]byte) (*task, error) {
	c.work += commandBytes(args) * 100 // each pattern is matched several times
	if commandBytes(args) > inlineBytesMax {
		return nil, errCommandSize
	}
	if len(args) == 4 && bytes.EqualFold(args[1], []byte("set")) && bytes.EqualFold(args[2], []byte(settingEvents)) {
		if len(bytes.Trim(args[3], keyEventFlags)) > 0 {
			return nil, refusal("ERR the only events of keys are E, g and x: that a key has expired or was deleted")
		}
		return sayOK() // subscribers get them in any case
	}
	if !bytes.EqualFold(args[1], []byte("get")) || len(args) == 2 {
		return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try CONFIG HELP.", clean(args[1]))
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
	return say(func(w *writer) {
		w.pairs(len(found) / 2)
		for _, text := range found {
			w.text(text)
		}
	})
}

// settingEvents says which events of keys subscribers get, by the letters that Redis has for them.
const (
	settingEvents = "notify-keyspace-events"
	keyEventFlags = "gxE"
)

// clock is TIME, in seconds and microseconds.
func clock(c *conn, _ [][]byte) (*task, error) {
	now := c.s.cfg.Now().UnixMicro()
	return say(func(w *writer) {
		w.array(2)
		w.text(strconv.FormatInt(now/1_000_000, 10))
		w.text(strconv.FormatInt(now%1_000_000, 10))
	})
}

func listCommands(c *conn, args [][]byte) (*task, error) {
	if len(args) == 1 {
		c.work += len(commands) * workCommand / 4
		return say(func(w *writer) {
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
		return say(func(w *writer) { w.number(int64(len(commands))) })
	case "docs":
		return say(func(w *writer) { w.pairs(0) })
	}
	return nil, refusef("ERR unknown subcommand '%s'. Try COMMAND HELP.", clean(args[1]))
}

// client is CLIENT subcommand [argument …].
func client(c *conn, args [][]byte) (*task, error) {
	var err error
	switch sub, rest := strings.ToLower(string(args[1])), args[2:]; {
	case sub == "id" && len(rest) == 0:
		return say(func(w *writer) { w.number(c.id) })
	case sub == "getname" && len(rest) == 0:
		name := &wire.KeyReply{Value: []byte(c.name), None: c.name == ""}
		return say(func(w *writer) { value(w, name) })
	case sub == "setname" && len(rest) == 1:
		err = c.describe(&c.name, rest[0], "Client names")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-name")):
		err = c.describe(&c.library, rest[1], "lib-name")
	case sub == "setinfo" && len(rest) == 2 && bytes.EqualFold(rest[0], []byte("lib-ver")):
		err = c.describe(&c.libVer, rest[1], "lib-ver")
	case sub == "list" && c.user.prefix != "":
		err = errNoPerm
	case sub == "list" && len(rest) == 0:
		list := c.s.list()
		c.work += len(list) * 10
		return &task{size: len(list), reply: func(w *writer, _ []*wire.KeyReply) { w.text(list) }}, nil
	case sub == "maint_notifications":
		return maintenance(c, args)
	case sub == "tracking":
		return clientTracking(c, rest)
	case sub == "caching":
		return clientCaching(c, rest)
	case (sub == "no-evict" || sub == "no-touch") && len(rest) == 1: // no key is ever evicted
	default: // an OK would promise what does not happen
		err = refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", clean(args[1]))
	}
	if err != nil {
		return nil, err
	}
	return sayOK()
}

// nameBytesMax bounds the name of a client, and that of its library.
const nameBytesMax = 256

// describe sets a name that CLIENT LIST shows to others. what names it in an error.
func (c *conn) describe(name *string, b []byte, what string) error {
	switch {
	case len(b) > nameBytesMax:
		return refusef("ERR %s cannot have more than %d bytes.", what, nameBytesMax)
	case slices.ContainsFunc(b, func(c byte) bool { return c < '!' || c > '~' }):
		return refusef("ERR %s cannot contain spaces, newlines or special characters.", what)
	}
	c.self.Lock()
	defer c.self.Unlock()
	*name = string(b)
	return nil
}

// list has a line for each connection, as CLIENT LIST returns it.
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

// maintenance takes a request to be notified of planned restarts. Clients that such a
// notification harms get the error that Redis gives to all.
func maintenance(c *conn, args [][]byte) (*task, error) {
	on := len(args) > 2 && bytes.EqualFold(args[2], []byte("on"))
	if on && (!c.movesWell() || !c.resp3) {
		return nil, refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", clean(args[1]))
	}
	// c is busy, so no notification comes before the reply.
	c.noAddr = len(args) > 4 && bytes.EqualFold(args[4], []byte("none"))
	c.notify.Store(on)
	return sayOK()
}
