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
)

// info is INFO section…. The number of keys is a question to the cluster, so only those
// get it who ask for it: some clients send INFO whenever they connect.
func info(c *conn, args [][]byte) (*task, error) {
	wants := func(section string, byDefault bool) bool {
		return len(args) == 1 && byDefault || slices.ContainsFunc(args[1:], func(a []byte) bool {
			name := strings.ToLower(string(a))
			return name == section || name == "all" || name == "everything" || name == "default" && byDefault
		})
	}
	var b strings.Builder
	for _, section := range [][2]string{
		{"Server", "redis_version:" + redisVersion + "\r\nredis_mode:standalone\r\nrun_id:" + c.s.runID + "\r\n"},
		{"Clients", "connected_clients:" + strconv.Itoa(c.s.Clients()) + "\r\n"},
		{"Memory", "maxmemory_policy:noeviction\r\n"},
		{"Persistence", "loading:0\r\n"},
		{"Replication", "role:master\r\nconnected_slaves:0\r\n"},
	} {
		if wants(strings.ToLower(section[0]), true) {
			fmt.Fprintf(&b, "# %s\r\n%s\r\n", section[0], section[1])
		}
	}
	text := b.String()
	if !wants("keyspace", false) {
		return say(func(w *writer) { w.text(text) })
	}
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_COUNT}, func(w *writer, r *wire.KeyReply) {
		text += "# Keyspace\r\n"
		if r.GetNumber() > 0 {
			text += fmt.Sprintf("db0:keys=%d\r\n", r.GetNumber())
		}
		w.text(text)
	})
}

// config is CONFIG GET pattern…, for the few settings that the cluster has in common with a
// Redis.
func config(_ *conn, args [][]byte) (*task, error) {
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
	for _, setting := range [][2]string{{"appendfsync", "always"}, {"appendonly", "yes"}, {"databases", strconv.Itoa(databases)}, {"maxmemory-policy", "noeviction"}, {settingEvents, keyEventFlags}} {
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

func listCommands(_ *conn, args [][]byte) (*task, error) {
	if len(args) == 1 {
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

// client answers OK to what only informs the server.
func client(c *conn, args [][]byte) (*task, error) {
	switch strings.ToLower(string(args[1])) {
	case "id":
		return say(func(w *writer) { w.number(c.id) })
	case "getname":
		name := c.name
		return say(func(w *writer) { w.text(name) })
	case "setname":
		if len(args) == 3 {
			c.describe(&c.name, args[2])
		}
	case "setinfo":
		if len(args) == 4 && bytes.EqualFold(args[2], []byte("lib-name")) {
			c.describe(&c.library, args[3])
		} else if len(args) == 4 && bytes.EqualFold(args[2], []byte("lib-ver")) {
			c.describe(&c.libVer, args[3])
		}
	case "list":
		if c.prefix != "" {
			return nil, errNoPerm
		}
		list := c.s.list()
		return &task{size: len(list), reply: func(w *writer, _ []*wire.KeyReply) { w.text(list) }}, nil
	case "maint_notifications":
		return maintenance(c, args)
	case "no-evict", "no-touch":
	default: // an OK would promise what does not happen
		return nil, refusef("ERR unknown subcommand '%s'. Try CLIENT HELP.", clean(args[1]))
	}
	return sayOK()
}

// describe sets what the client says of itself, which CLIENT LIST shows to others. It keeps
// the first 256 bytes.
func (c *conn) describe(what *string, b []byte) {
	c.self.Lock()
	defer c.self.Unlock()
	*what = strings.ReplaceAll(clean(b[:min(len(b), 256)]), " ", "_")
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
