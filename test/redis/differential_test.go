package redis

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var (
	seed   = flag.Uint64("seed", 1, "of the first round of TestSameAsRedis")
	rounds = flag.Int("rounds", 400, "of TestSameAsRedis")
)

// plainConn is a client that keeps the types of replies.
type plainConn struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func dialPlain(t testing.TB, addr string) *plainConn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &plainConn{t, c, bufio.NewReader(c)}
}

// response is a reply: its first line, or the text of a string, and its items.
type response struct {
	head  string
	items []response
}

// exchange sends commands as one pipeline.
func (c *plainConn) exchange(commands [][]string) (replies []response) {
	_ = c.SetDeadline(time.Now().Add(hang))
	if _, err := c.Write(encode(commands)); err != nil {
		c.t.Fatal(err)
	}
	for range commands {
		replies = append(replies, c.read())
	}
	return replies
}

func (c *plainConn) read() response {
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	r := response{head: strings.TrimSpace(line)}
	n, _ := strconv.Atoi(r.head[1:])
	switch kind := line[0]; {
	case kind == '$' && n >= 0:
		text := make([]byte, n+2)
		if _, err := io.ReadFull(c.r, text); err != nil {
			c.t.Fatal(err)
		}
		r.head = strconv.Quote(string(text[:n]))
	case kind == '%':
		n *= 2
		fallthrough
	case kind == '*' || kind == '~':
		for range n {
			r.items = append(r.items, c.read())
		}
	}
	return r
}

// canonical returns the text of a reply without the details that may differ: the words of an error
// behind its code, the order of unordered lists, and the seconds that have passed.
func (r response) canonical(command []string) string {
	name := command[0]
	if name == "EVAL" && command[1] == callScript {
		name = command[3+len(allKeys)]
	}
	switch {
	case r.head[0] == '-':
		return words(r.head)[0]
	case name == "TTL" || name == "PTTL":
		if n, _ := strconv.ParseFloat(r.head[1:], 64); n > 0 {
			return fmt.Sprint(math.Round(n / map[string]float64{"TTL": ttlStep, "PTTL": 1000 * ttlStep}[name]))
		}
	}
	var items []string
	for some := range slices.Chunk(r.items, map[bool]int{false: 1, true: 2}[name == "HGETALL"]) {
		text := ""
		for _, item := range some {
			text += item.canonical([]string{inner[name]})
		}
		items = append(items, text)
	}
	if slices.Contains(words("HGETALL HKEYS HVALS SMEMBERS SPOP SRANDMEMBER KEYS"), name) {
		slices.Sort(items)
	}
	return r.head + fmt.Sprint(items)
}

// inner names the command whose reply is like a page of a scan.
var inner = map[string]string{"SCAN": "KEYS", "SSCAN": "KEYS", "HSCAN": "HGETALL", "ZSCAN": "HGETALL"}

// A grammar has the alternatives for each word that begins with $, apart by |. Some are empty.
var grammar = map[string]string{
	"$command": "$string|$string|$key|$key|$hash|$set|$list|$sorted|$sorted",
	"$string": "GET $s|MGET $s $k|STRLEN $s|GETRANGE $s $i $i|SET $s $v|SET $s $v $if $get $life|SET $s $v $if $if KEEPTTL|SETNX $s $v|SETEX $s $secs $v|" +
		"PSETEX $s $millis $v|MSET $s $v $s $v|MSETNX $s $v $s $v|GETSET $s $v|GETDEL $s|GETEX $s $valid|GETEX $s PERSIST|APPEND $s $v|" +
		"INCR $s|DECR $s|INCRBY $s $by|DECRBY $s $by",
	"$key": "EXISTS $k $k|TOUCH $k|DEL $k|UNLINK $k $k|TYPE $k|RENAME $k $k|TTL $k|PTTL $k|PERSIST $k|EXPIRE $k $secs $when $when|" +
		"PEXPIRE $k $millis $when|EXPIREAT $k $at $when|PEXPIREAT $k $atMillis $when|PING|ECHO $v",
	"$whole": "KEYS $glob|SCAN 0 MATCH $glob COUNT 99|SCAN 0 TYPE zset COUNT 99|DBSIZE|SELECT 1|SELECT 0|SELECT 0|FLUSHDB|CLIENT SETNAME $m|CLIENT GETNAME",
	"$hash": "HSET $h $m $v $m $v|HMSET $h $m $v|HSETNX $h $m $v|HGET $h $m|HMGET $h $m $m|HGETALL $h|HKEYS $h|HVALS $h|HLEN $h|HEXISTS $h $m|" +
		"HINCRBY $h $m $by|HDEL $h $m $m|HSCAN $h 0 MATCH $glob",
	"$set":  "SADD $e $m $m|SADD $e $m|SREM $e $m $m|SISMEMBER $e $m|SMISMEMBER $e $m $m|SMEMBERS $e|SCARD $e|SRANDMEMBER $e 9|SPOP $e 9|SSCAN $e 0",
	"$list": "LPUSH $l $m $m|RPUSH $l $m|LPOP $l $count|RPOP $l $count|LLEN $l|LRANGE $l $i $i|LINDEX $l $i|LTRIM $l $i $i|LREM $l $i $m",
	"$sorted": "ZADD $z $f $m $f $m|ZADD $z $when $when CH $f $m|ZADD $z $when INCR $f $m|ZINCRBY $z $f $m|ZREM $z $m|ZCARD $z|ZCOUNT $z $b $b|ZSCORE $z $m|" +
		"ZRANK $z $m|ZREVRANK $z $m WITHSCORE|ZRANGE $z $i $i $rev $scores|ZRANGE $z $b $b BYSCORE $rev $limit|ZREVRANGE $z $i $i $scores|" +
		"ZRANGEBYSCORE $z $b $b $scores $limit|ZREVRANGEBYSCORE $z $b $b $limit|ZREMRANGEBYRANK $z $i $i|ZREMRANGEBYSCORE $z $b $b|ZSCAN $z 0",

	"$k":        strings.Join(allKeys, "|"),
	"$s":        "s|s|t|t|$k",
	"$h":        "h|h|h|$k",
	"$e":        "e|e|e|$k",
	"$l":        "l|l|l|$k",
	"$z":        "z|z|z|$k",
	"$v":        "a|b|1|-7|007|9223372036854775807",
	"$m":        "a|b|c|1|2",
	"$i":        "0|1|2|-1|-2|5|-5",
	"$by":       "0|1|-3|x|-9223372036854775808",
	"$count":    "|0|1|3",
	"$f":        "0|1|2.5|-3|0.1|1e17|1766712345.678901|inf|-inf",
	"$b":        "-inf|+inf|0|(1|2.5|(2.5|x",
	"$glob":     "*|?|[a-h]|[^s]|a*",
	"$if":       "||NX|XX",
	"$get":      "|GET",
	"$when":     "|||NX|XX|GT|LT",
	"$rev":      "|REV",
	"$scores":   "|WITHSCORES",
	"$limit":    "|LIMIT $i $i",
	"$life":     "|EX $secs|PX $millis|EXAT $at|PXAT $atMillis",
	"$valid":    "|EX $ttl|PXAT $deadline000|EXAT 1",
	"$secs":     "$ttl|$ttl|$ttl|0|-1",
	"$millis":   "$ttl000|$ttl000|x",
	"$at":       "$deadline|$deadline|1|-1",
	"$atMillis": "$deadline000|1",

	"$lua": "return $n|return tostring( $n )|return { $n .. '' , $n }|return redis.call( 'echo' , $n )|return string.format( $format , $n )|" +
		"local t = { $n , $n } table.insert( t , 1 , $n ) table.remove( t ) return table.concat( t , ',' )|" +
		"return { pcall( function() error( $n ) end ) }|local r = {} for i = 1 , 3 , 0.7 do r[#r+1] = i * $n .. '' end return r",
	"$n":      "$x|$x|$x|$x|( $n + $n )|( $n - $x )|( tonumber( $x ) * $n )|( $n / 3 )|( $n % 7 )|( $x ^ 3 )|math.floor( $n )|math.max( $x , $n )|math.fmod( $n , 5 )",
	"$x":      "1|2|-1|0.1|2.5|1e15|60000|1766712345.678901|'0x10'|'1e-7'",
	"$format": "'%g'|'%.3f'|'%8.2e'|'%s'|'%.17g'|'%-6.3s'",
}

var allKeys = words("s t h e l z")

// callScript runs its arguments as a command.
const callScript = "return redis.pcall(unpack(ARGV))"

// ttlStep is how far the TTLs of a round are apart, in seconds, so that no comparison depends on timing.
const ttlStep = 1000

type generator struct {
	*rand.Rand
	now  int64
	ttls []int // not used yet
}

func (g *generator) expand(text string) (command []string) {
	for _, word := range words(text) {
		switch name, zeros := strings.CutSuffix(word, "000"); {
		case name == "$ttl" || name == "$deadline":
			n := int64(g.ttls[0]+1) * ttlStep
			g.ttls = g.ttls[1:]
			if name == "$deadline" {
				n += g.now
			}
			command = append(command, fmt.Sprint(n, map[bool]string{true: "000"}[zeros]))
		case grammar[word] != "":
			choices := strings.Split(grammar[word], "|")
			command = append(command, g.expand(choices[g.IntN(len(choices))])...)
		default:
			command = append(command, word)
		}
	}
	return command
}

// commands returns up to n commands. With whole some concern all keys, and without it some are scripts.
func (g *generator) commands(n int, whole bool) (list [][]string) {
	for range g.IntN(n + 1) {
		switch choice := g.IntN(10); {
		case choice > 1:
			list = append(list, g.expand("$command"))
		case whole:
			list = append(list, g.expand("$whole"))
		case choice == 0:
			list = append(list, []string{"EVAL", strings.Join(g.expand("$lua"), " "), "0"})
		default:
			list = append(list, slices.Concat([]string{"EVAL", callScript, fmt.Sprint(len(allKeys))}, allKeys, g.expand("$command")))
		}
	}
	return list
}

// step is a pipeline on one of two connections.
type step struct {
	conn     int
	commands [][]string
}

func (g *generator) round() []step {
	steps := []step{{1, times(1, "SELECT 0", "FLUSHALL")}}
	for range 4 {
		whole := g.IntN(2) == 0
		steps = append(
			steps,
			step{0, g.commands(20, whole)},
			step{0, [][]string{g.expand("WATCH $k $k")}},
			step{g.IntN(2), g.commands(3, false)},
			step{0, slices.Concat(times(1, "MULTI"), g.commands(6, whole), [][]string{{words("EXEC EXEC EXEC DISCARD")[g.IntN(4)]}})},
		)
	}
	for _, key := range allKeys {
		steps = append(
			steps,
			step{
				0,
				times(1, "PTTL "+key, "GET "+key, "HGETALL "+key, "SMEMBERS "+key, "LRANGE "+key+" 0 -1", "ZRANGE "+key+" 0 -1 WITHSCORES"),
			},
		)
	}
	return steps
}

// texts returns the canonical replies to a step. Those of a transaction take the places of QUEUED.
func (s step) texts(c *plainConn) (texts []string) {
	replies := c.exchange(s.commands)
	if last := len(replies) - 1; last > 0 && s.commands[last][0] == "EXEC" && len(replies[last].items) == last-1 {
		copy(replies[1:], replies[last].items)
		replies[last].items = nil
	}
	for i, r := range replies {
		texts = append(texts, r.canonical(s.commands[i]))
	}
	return texts
}

// TestSameAsRedis sends the same random pipelines, transactions and scripts to a cluster and to a
// Redis, at a node and through an agent, in both protocols. More: go test -run SameAs -rounds 10000.
func TestSameAsRedis(t *testing.T) {
	reference, c := startRedis(t), startCluster(t)
	addrs, compared := []string{c.nodes[0].redis, c.nodes[1].redis, c.nodes[2].redis, c.agent()}, 0
	for n := *seed; n < *seed+uint64(*rounds); n++ {
		g := &generator{Rand: rand.New(rand.NewPCG(n, 0)), now: time.Now().Unix()}
		g.ttls = g.Perm(1000)
		ours := []*plainConn{dialPlain(t, addrs[g.IntN(len(addrs))]), dialPlain(t, addrs[g.IntN(len(addrs))])}
		theirs := []*plainConn{dialPlain(t, reference), dialPlain(t, reference)}
		hello := times(1, fmt.Sprint("HELLO ", 2+g.IntN(2)))
		ours[0].exchange(hello)
		theirs[0].exchange(hello)
		var sent strings.Builder
		for _, s := range g.round() {
			got, want := s.texts(ours[s.conn]), s.texts(theirs[s.conn])
			for i, command := range s.commands {
				fmt.Fprintln(&sent, s.conn, command, got[i])
				compared++
				if got[i] != want[i] {
					t.Fatalf("-seed %d, %s:\n%sRedis has %s", n, hello[0], &sent, want[i])
				}
			}
		}
		for _, conn := range append(ours, theirs...) {
			_ = conn.Close()
		}
	}
	t.Logf("%d replies are the same", compared)
}

// A script that meets an error which Redis raises too keeps its earlier changes, as it does there.
func TestFailedScripts(t *testing.T) {
	theirs, ours := dialPlain(t, startRedis(t)), dialPlain(t, startCluster(t).agent())
	for _, failure := range []string{
		"error('x')", "error('x', 2)", "assert(false)", "return 1 + nil", "return {} < 1", "return #1", "return {} .. ''", "return unknown",
		"unknown = add()", "local f f(add())", "local t t.x = add()", "local t return t.x", "math.floor({})", "math.pi = 3", "ipairs(1)",
		"return {[0/0] = 1}", "table.concat({{}})", "redis.sha1hex()", "redis.call('LPOP', 'n')", "redis.call('GET')",
		"redis.call('NONSENSE')", "redis.call('MULTI')", "return redis.error_reply('x')",
	} {
		script := "local function add() return redis.call('INCR', 'n') end add() " + failure
		commands := [][]string{{"EVAL", script, "1", "n"}, {"GETDEL", "n"}}
		if got, want := ours.exchange(commands), theirs.exchange(commands); got[0].head[0] != '-' || got[1].head != want[1].head {
			t.Errorf("%s: got %v, want %v", failure, got, want)
		}
	}
}
