package redis

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// infoTimeout is how long INFO waits for the key counts. Some clients send INFO whenever they
// connect, and monitoring must work without a leader.
const infoTimeout = 500 * time.Millisecond

// report is the content of a reply to INFO.
type report struct {
	runID                       string
	port                        int
	uptime                      time.Duration
	clients, clientsMax         int
	received, refused, commands int64
	census                      *wire.KeyReply // key counts from a COUNT operation; nil if they are unavailable
}

// handleInfo handles INFO [section …].
func handleInfo(c *conn, args [][]byte) (*task, error) {
	var named []string
	for _, a := range args[1:min(len(args), 32)] {
		named = append(named, strings.ToLower(string(a[:min(len(a), 32)])))
	}
	wants := func(section string) bool {
		return len(named) == 0 ||
			slices.ContainsFunc(named, func(n string) bool { return n == section || n == "all" || n == "everything" || n == "default" })
	}
	r, u := c.infoReport(), c.user
	c.work += 10 * workCommand
	t := &task{reply: func(w *writer, _ []*wire.KeyReply) { w.writeBulkString(r.format(wants)) }}
	if u.prefix != "" || c.atomic || !wants("keyspace") && !wants("memory") {
		return t, nil
	}
	t.start = func(done func(*wire.KeyAnswer, error)) {
		count := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_COUNT, Flags: keyspace.CountAll}
		if replies, err := u.runRequest(request{ops: []*wire.KeyOp{count}, deadline: time.Now().Add(infoTimeout)}); err == nil {
			r.census = replies[0]
		}
		done(nil, nil)
	}
	return t, nil
}

// infoReport returns the counters that the client may see.
func (c *conn) infoReport() *report {
	s := c.s
	r := &report{runID: s.runID, uptime: time.Since(s.started), clientsMax: s.cfg.ClientsMax}
	if addr, ok := c.LocalAddr().(*net.TCPAddr); ok {
		r.port = addr.Port
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if u := c.user; u.prefix != "" {
		r.clients, r.received, r.commands = u.connections, u.logins.Load(), u.commandCount.Load()
	} else {
		r.clients, r.received, r.commands, r.refused = len(s.conns), s.ids.Load(), s.commandCount.Load(), int64(s.ClientsRefused())
	}
	return r
}

func (r *report) format(wants func(section string) bool) string {
	var sections []string
	add := func(title, format string, args ...any) {
		if wants(strings.ToLower(title)) {
			sections = append(sections, strings.ReplaceAll("# "+title+"\n"+fmt.Sprintf(format, args...), "\n", "\r\n"))
		}
	}
	seconds := int(r.uptime.Seconds())
	add(
		"Server",
		"redis_version:%s\nredis_mode:standalone\nprocess_id:%d\nrun_id:%s\ntcp_port:%d\nuptime_in_seconds:%d\nuptime_in_days:%d\n",
		redisVersion,
		os.Getpid(),
		r.runID,
		r.port,
		seconds,
		seconds/(24*60*60),
	)
	add("Clients", "connected_clients:%d\nmaxclients:%d\nblocked_clients:0\n", r.clients, r.clientsMax)
	add("Memory", "used_memory:%d\nmaxmemory:0\nmaxmemory_policy:noeviction\n", r.census.GetNumber())
	add("Persistence", "loading:0\nrdb_bgsave_in_progress:0\naof_enabled:1\naof_rewrite_in_progress:0\n")
	add(
		"Stats",
		"total_connections_received:%d\ntotal_commands_processed:%d\nrejected_connections:%d\nevicted_keys:0\n",
		r.received,
		r.commands,
		r.refused,
	)
	add("Replication", "role:master\nconnected_slaves:0\n")
	add("Cluster", "cluster_enabled:0\n")
	var keys strings.Builder
	for db, counts := 0, r.census.GetItems(); len(counts) >= 2; db, counts = db+1, counts[2:] {
		if counts[0].GetNumber() > 0 {
			fmt.Fprintf(&keys, "db%d:keys=%d,expires=%d,avg_ttl=0\n", db, counts[0].GetNumber(), counts[1].GetNumber())
		}
	}
	add("Keyspace", "%s", keys.String())
	return strings.Join(sections, "\r\n")
}
