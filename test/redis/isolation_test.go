package redis

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	redigo "github.com/gomodule/redigo/redis"
)

// attack is what one user sends on each of its connections, again and again.
type attack struct {
	name           string
	connections    int // at each node
	once, commands [][]string
}

func words(line string) []string { return strings.Fields(line) }

func times(n int, lines ...string) (commands [][]string) {
	for _, line := range slices.Repeat(lines, n) {
		commands = append(commands, words(line))
	}
	return commands
}

func transaction(commands [][]string) [][]string {
	return slices.Concat(times(1, "MULTI"), commands, times(1, "INCR blog:n", "EXEC"))
}

// numbered returns a command with n arguments of a format.
func numbered(start, format string, n int) []string {
	command := words(start)
	for i := range n {
		command = append(command, words(fmt.Sprintf(format, i))...)
	}
	return command
}

// largeValues are about as large as values may be.
func largeValues() [][]string {
	return [][]string{
		numbered("SADD blog:set", "%x", 80_000), numbered("ZADD blog:zset", "1 %x", 48_000), numbered("RPUSH blog:list", "%x", 80_000),
		numbered("SADD blog:medium", "%x", 3000), numbered("MSET", "blog:"+strings.Repeat("a", 1000)+"%d v", 1000),
	}
}

func attacks() []attack {
	slow := "blog:*" + strings.Repeat("a", 500) + "b"
	return []attack{
		{name: "count", connections: 16, commands: transaction(times(1000, "SCARD blog:set"))},
		{name: "list", connections: 16, commands: times(1, "SMEMBERS blog:set")},
		{name: "transaction", connections: 16, commands: transaction(times(500, "ZINCRBY blog:zset 1 a", "ZRANK blog:zset a"))},
		{name: "list in the log", connections: 16, commands: transaction(times(2, "LRANGE blog:list 0 -1"))},
		{name: "small changes", connections: 16, commands: times(50, "SADD blog:set x", "SREM blog:set x")},
		{name: "large commands", connections: 4, commands: [][]string{largeValues()[0], words("DEL blog:set")}},
		{name: "large values", connections: 16, commands: [][]string{{"SET", "blog:k", strings.Repeat("v", 1000<<10)}}},
		{name: "medium changes", connections: 100, commands: times(50, "SADD blog:medium x", "SREM blog:medium x")},
		{name: "small writes", connections: 100, commands: times(200, "INCR blog:n")},
		{name: "small reads", connections: 100, commands: times(500, "GET blog:n", "PING")},
		{name: "patterns", connections: 16, commands: times(1, "KEYS "+slow)},
		{name: "scripts", connections: 16, commands: [][]string{{"EVAL", "local t = {} for i = 1, 1e9 do t[i] = i .. 'x' end", "0"}}},
		{name: "subscriptions", connections: 300, commands: times(1, "PUBLISH blog:"+strings.Repeat("a", 1000)+" x"), once: [][]string{
			words("HELLO 3"), numbered("PSUBSCRIBE", slow+"%d", 16),
		}},
	}
}

func encode(commands [][]string) []byte {
	var b bytes.Buffer
	for _, c := range commands {
		fmt.Fprintf(&b, "*%d\r\n", len(c))
		for _, arg := range c {
			fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	return b.Bytes()
}

// start runs the attack until the benchmark ends. It does not wait for replies, and drops them.
func (a attack) start(c *cluster) {
	var running sync.WaitGroup
	c.Cleanup(running.Wait)
	first, input := encode(append(times(1, "AUTH blog pw"), a.once...)), encode(a.commands)
	for i := range a.connections * len(c.nodes) {
		conn, err := net.Dial("tcp", c.nodes[i%len(c.nodes)].redis)
		if err != nil {
			c.Fatal(err)
		}
		c.Cleanup(func() { _ = conn.Close() })
		_ = conn.(*net.TCPConn).SetWriteBuffer(64 << 10) // filling larger ones takes this machine's processors
		running.Go(func() { _, _ = io.Copy(io.Discard, conn) })
		running.Go(func() {
			for _, err := conn.Write(first); err == nil; {
				_, err = conn.Write(input)
			}
		})
	}
}

func login(c *cluster, node *member, user string) redigo.Conn {
	conn, err := redigo.Dial("tcp", node.redis, redigo.DialUsername(user), redigo.DialPassword("pw"), redigo.DialReadTimeout(hang))
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { _ = conn.Close() })
	return conn
}

// writeLatency writes through all nodes in turn, once in a millisecond at most. It returns the 99th
// percentile and the longest.
func writeLatency(c *cluster, conns []redigo.Conn, period time.Duration) (p99, longest time.Duration) {
	var took []time.Duration
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(time.Millisecond) {
		began := time.Now()
		if _, err := conns[len(took)%len(conns)].Do("SET", "shop:k", len(took)); err != nil {
			c.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[len(took)*99/100], took[len(took)-1]
}

// BenchmarkIsolation measures how long the writes of one user take while another sends expensive
// requests to all nodes. The ratio is that of the 99th percentile to a quiet period before; it should
// stay below 3. Each attack has a cluster of its own and takes about 15 s:
//
//	make build && cd test/redis && go test -run '^$' -bench Isolation
func BenchmarkIsolation(b *testing.B) {
	users := filepath.Join(b.TempDir(), "users.acl")
	if err := os.WriteFile(users, []byte("user shop on >pw ~shop:* +@all\nuser blog on >pw ~blog:* +@all\n"), 0o600); err != nil {
		b.Fatal(err)
	}
	for _, a := range attacks() {
		b.Run(a.name, func(b *testing.B) {
			c := startCluster(b, "--redis-users", users)
			blog := login(c, c.nodes[0], "blog")
			for _, command := range largeValues() {
				if _, err := blog.Do(command[0], redigo.Args{}.AddFlat(command[1:])...); err != nil {
					b.Fatal(err)
				}
			}
			var shop []redigo.Conn
			for _, n := range c.nodes {
				shop = append(shop, login(c, n, "shop"))
			}
			quiet, _ := writeLatency(c, shop, 4*time.Second)
			a.start(c)
			p99, longest := writeLatency(c, shop, 8*time.Second)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(quiet.Seconds()*1000, "quiet-p99-ms")
			b.ReportMetric(p99.Seconds()*1000, "p99-ms")
			b.ReportMetric(longest.Seconds()*1000, "longest-ms")
			b.ReportMetric(float64(p99)/float64(quiet), "ratio")
		})
	}
}
