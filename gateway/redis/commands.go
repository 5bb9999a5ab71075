package redis

import (
	"crypto/subtle"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// command is what the gateway knows of one command. arity is as Redis counts it, with
// the command's name; negative: at least so many arguments. keys are the places of its
// first and last key, as COMMAND lists them.
type command struct {
	arity int
	keys  [2]int
	// parse makes the task. Its error is what the client reads.
	parse func(c *conn, args [][]byte) (*task, error)
	// at once: it is not queued after MULTI.
	immediate bool
}

// commands by name. It is filled by init, because COMMAND lists it.
var commands map[string]*command

func init() {
	commands = map[string]*command{
		"hello":   {arity: -1, parse: hello, immediate: true},
		"auth":    {arity: -2, parse: auth, immediate: true},
		"quit":    {arity: -1, parse: quit, immediate: true},
		"multi":   {arity: 1, parse: multi, immediate: true},
		"exec":    {arity: 1, parse: exec, immediate: true},
		"discard": {arity: 1, parse: discard, immediate: true},
		"watch":   {arity: -2, parse: watch, immediate: true},
		"unwatch": {arity: 1, parse: unwatch},
		"client":  {arity: -2, parse: client},
		"select":  {arity: 2, parse: selectDB},
		"ping":    {arity: -1, parse: ping},
		"echo":    {arity: 2, parse: func(_ *conn, a [][]byte) (*task, error) { return say(func(w *writer) { w.bulk(a[1]) }) }},
		"info":    {arity: -1, parse: info},
		"command": {arity: -1, parse: listCommands},
		"config":  {arity: -2, parse: config},
		"time":    {arity: 1, parse: clock},

		"get":         {2, one, get, false},
		"mget":        {-2, many, mget, false},
		"strlen":      {2, one, strlen, false},
		"getrange":    {4, one, getrange, false},
		"exists":      {-2, many, each(wire.KeyOpKind_KEY_OP_KIND_EXISTS), false},
		"touch":       {-2, many, each(wire.KeyOpKind_KEY_OP_KIND_EXISTS), false},
		"type":        {2, one, typeOf, false},
		"ttl":         {2, one, ttl(1_000_000), false},
		"pttl":        {2, one, ttl(1_000), false},
		"scan":        {-2, none, scan, false},
		"keys":        {2, none, keys, false},
		"dbsize":      {1, none, dbsize, false},
		"set":         {-3, one, set, false},
		"setnx":       {3, one, setnx, false},
		"setex":       {4, one, setex(1_000_000), false},
		"psetex":      {4, one, setex(1_000), false},
		"mset":        {-3, many, mset, false},
		"msetnx":      {-3, many, msetnx, false},
		"getset":      {3, one, getset, false},
		"getdel":      {2, one, getdel, false},
		"getex":       {-2, one, getex, false},
		"del":         {-2, many, each(wire.KeyOpKind_KEY_OP_KIND_DELETE), false},
		"unlink":      {-2, many, each(wire.KeyOpKind_KEY_OP_KIND_DELETE), false},
		"expire":      {-3, one, expire(1_000_000, false), false},
		"pexpire":     {-3, one, expire(1_000, false), false},
		"expireat":    {-3, one, expire(1_000_000, true), false},
		"pexpireat":   {-3, one, expire(1_000, true), false},
		"persist":     {2, one, persist, false},
		"incr":        {2, one, incr(1, false), false},
		"decr":        {2, one, incr(-1, false), false},
		"incrby":      {3, one, incr(1, true), false},
		"decrby":      {3, one, incr(-1, true), false},
		"rename":      {3, [2]int{1, 2}, rename, false},
		"hget":        {3, one, hget, false},
		"hmget":       {-3, one, hmget, false},
		"hgetall":     {2, one, hgetall, false},
		"hkeys":       {2, one, hlist(0), false},
		"hvals":       {2, one, hlist(1), false},
		"hlen":        {2, one, hlen, false},
		"hexists":     {3, one, hexists, false},
		"hincrby":     {4, one, hincrby, false},
		"hset":        {-4, one, hset(false), false},
		"hmset":       {-4, one, hset(true), false},
		"hscan":       {-3, one, scanMembers(wire.KeyOpKind_KEY_OP_KIND_HGETALL, 2, values), false},
		"hdel":        {-3, one, hdel, false},
		"sadd":        {-3, one, members(wire.KeyOpKind_KEY_OP_KIND_SADD, number), false},
		"srem":        {-3, one, members(wire.KeyOpKind_KEY_OP_KIND_SREM, number), false},
		"sismember":   {3, one, members(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, isMember), false},
		"smismember":  {-3, one, members(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, areMembers), false},
		"smembers":    {2, one, members(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, allMembers), false},
		"scard":       {2, one, members(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, countMembers), false},
		"srandmember": {-2, one, srandmember, false},
		"spop":        {-2, one, spop, false},
		"sscan":       {-3, one, scanMembers(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, 1, values), false},
		"lpush":       {-3, one, push(keyspace.PushFirst), false},
		"rpush":       {-3, one, push(0), false},
		"lpop":        {-2, one, pop(false), false},
		"rpop":        {-2, one, pop(true), false},
		"llen":        {2, one, llen, false},
		"lrange":      {4, one, lrange, false},
		"lindex":      {3, one, lindex, false},
		"ltrim":       {4, one, ltrim, false},
		"lrem":        {4, one, lrem, false},
		"zadd":        {-4, one, zadd, false},
		"zincrby":     {4, one, zincrby, false},
		"zrem":        {-3, one, members(wire.KeyOpKind_KEY_OP_KIND_ZREM, number), false},
		"zcard":       {2, one, zcard, false},
		"zcount":      {4, one, ranged(opZRange, scores), false},
		"zscore":      {3, one, members(wire.KeyOpKind_KEY_OP_KIND_ZSCORE, score), false},
		"zrank":       {3, one, zrank(0), false},
		"zrevrank":    {3, one, zrank(keyspace.RankReverse), false},
		"zrange":      {-4, one, zrange(false, false), false},
		"zrevrange":   {-4, one, zrange(false, true), false},
		"zscan":       {-3, one, scanMembers(opZRange, 1, flatScores), false},
		"append":      {3, one, appendTo, false},
		"publish":     {3, none, publish, false},
		"spublish":    {3, none, publish, false},
		"flushdb":     {-1, none, flushDB, false},
		"flushall":    {-1, none, flush, false},
		"eval":        {-3, none, eval, false},
		"evalsha":     {-3, none, eval, false},
		"script":      {-2, none, scriptCommand, false},
		"subscribe":   {-2, none, subscribe, true},
		"psubscribe":  {-2, none, subscribe, true},
		"ssubscribe":  {-2, none, subscribe, true},
		"pubsub":      {-2, none, pubsub, false},
		"baton.query": {2, none, batonQuery, true},
		"baton.write": {2, none, batonWrite, true},

		"unsubscribe":      {-1, none, unsubscribe, true},
		"punsubscribe":     {-1, none, unsubscribe, true},
		"sunsubscribe":     {-1, none, unsubscribe, true},
		"baton.follow":     {2, none, batonFollow, true},
		"zrangebyscore":    {-4, one, zrange(true, false), false},
		"zrevrangebyscore": {-4, one, zrange(true, true), false},
		"zremrangebyrank":  {4, one, ranged(opZCut, places), false},
		"zremrangebyscore": {4, one, ranged(opZCut, scores), false},
	}
}

var (
	none = [2]int{0, 0}
	one  = [2]int{1, 1}
	many = [2]int{1, -1}
)

// refusal is an error as the client reads it.
type refusal string

func (r refusal) Error() string { return string(r) }

func refusef(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

var (
	errSyntax     = refusal("ERR syntax error")
	errNotInteger = refusal("ERR value is not an integer or out of range")
	errNoAuth     = refusal("NOAUTH Authentication required.")
	errWrongPass  = refusal("WRONGPASS invalid username-password pair or user is disabled.")

	errNoMajority = refusal("CLUSTERDOWN no majority of the nodes has answered in time; a write may still take effect")

	errClients     = refusal("ERR max number of clients reached")
	errNoPerm      = refusal("NOPERM No permissions to access a key")
	errKeySize     = refusal("ERR a key has 1 to " + strconv.Itoa(wire.KeyBytesMax) + " bytes")
	errValueSize   = refusal("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
	errCommandSize = refusal("ERR the command is too large")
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
func (s *Server) task(c *conn, args [][]byte) *task {
	name := strings.ToLower(string(args[0][:min(len(args[0]), 128)]))
	cmd := commands[name]
	open := name == "hello" || name == "auth" || name == "quit"
	var err error
	switch {
	case !c.authenticated && !open:
		err = errNoAuth
	case cmd == nil:
		err = unknown(args)
	case cmd.arity >= 0 && len(args) != cmd.arity || len(args) < -cmd.arity:
		err = wrongCount(args)
	case c.sub.only(c.resp3) && !slices.Contains(subscriberCommands, name):
		err = refusef("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context", name)
	default:
		var t *task
		if t, err = cmd.parse(c, args); err == nil {
			t.size += commandBytes(args)
			err = t.checkSize()
		}
		switch {
		case err != nil:
		case c.multi == nil || cmd.immediate:
			return t
		case len(c.multi) < queuedMax && c.queuedBytes+max(t.bytes, t.size) <= opsBytesMax:
			return c.enqueue(t)
		default:
			err = refusal("ERR too many commands after MULTI")
		}
	}
	c.spoilt = c.spoilt || c.multi != nil
	return failed(err)
}

const (
	// opsBytesMax bounds the operations of a command or a transaction: they become one
	// entry of the log, which holds 4 MiB.
	opsBytesMax = 3 << 20
	// opBytes and argBytes are charged for each operation and argument besides its bytes.
	opBytes, argBytes = 32, 8
	// scanBytes is charged for each SCAN of a transaction: all of it runs at one moment, in which
	// nothing else does.
	scanBytes = opsBytesMax / 32
)

// checkSize refuses what the cluster would refuse, before it is sent there.
func (t *task) checkSize() error {
	for _, op := range t.ops {
		if len(op.GetKey()) > wire.KeyBytesMax {
			return errKeySize
		}
		if t.bytes += opBytes + len(op.GetKey()); op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_SCAN {
			t.bytes += scanBytes
		}
		for _, a := range op.GetArgs() {
			if len(a) > wire.ValueBytesMax && op.GetKind() != wire.KeyOpKind_KEY_OP_KIND_EXPECT { // a record is a bit longer
				return errValueSize
			}
			t.bytes += argBytes + len(a)
		}
	}
	if t.bytes > opsBytesMax {
		return errCommandSize
	}
	return nil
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

// clean makes bytes fit for a line of the protocol.
func clean(b []byte) string {
	return strings.Map(func(r rune) rune {
		if r == '\r' || r == '\n' {
			return ' '
		}
		return r
	}, string(b))
}

// errMemory is what clients read where the byte budget has no room.
const errMemory = "OOM command not allowed when used memory > 'maxmemory'."

// outOfMemory reports whether a write of several operations was refused for the byte budget.
func outOfMemory(replies []*wire.KeyReply) bool {
	return len(replies) > 0 && !slices.ContainsFunc(replies, func(r *wire.KeyReply) bool { return r.GetCode() != wire.Code_BUDGET_EXCEEDED })
}

func (c *conn) login(user, password []byte) error {
	cfg := &c.s.cfg
	if cfg.open() {
		return nil
	}
	prefix := ""
	switch {
	case string(user) == "default":
		if cfg.Password == "" || subtle.ConstantTimeCompare(password, []byte(cfg.Password)) != 1 {
			return errWrongPass
		}
	case cfg.Login == nil:
		return errWrongPass
	default:
		var err error
		if prefix, err = cfg.Login(string(user), string(password)); err != nil {
			cfg.Log.Debug("a login at the Redis port was refused", "client", c.RemoteAddr(), "err", err)
			return errWrongPass
		}
	}
	if !c.s.admit(c, prefix) {
		return errClients
	}
	if c.authenticated, c.prefix = true, prefix; prefix != "" {
		c.use(0) // see selectDB
	}
	_ = c.SetReadDeadline(noDeadline)
	return nil
}

func auth(c *conn, args [][]byte) (*task, error) {
	user := []byte("default")
	switch {
	case len(args) > 3:
		return nil, errSyntax
	case len(args) == 3:
		user = args[1]
	case c.s.cfg.open():
		return nil, refusal("ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?")
	}
	if err := c.login(user, args[len(args)-1]); err != nil {
		return nil, err
	}
	return sayOK()
}

func hello(c *conn, args [][]byte) (*task, error) {
	proto := ""
	if len(args) > 1 {
		if proto = string(args[1]); proto != "2" && proto != "3" {
			return nil, refusal("NOPROTO unsupported protocol version")
		}
	}
	for i := 2; i < len(args); i++ {
		switch option := strings.ToLower(string(args[i])); {
		case option == "auth" && i+2 < len(args):
			if err := c.login(args[i+1], args[i+2]); err != nil {
				return nil, err
			}
			i += 2
		case option == "setname" && i+1 < len(args):
			c.describe(&c.name, args[i+1])
			i++
		default:
			return nil, refusef("ERR Syntax error in HELLO option '%s'", clean(args[i]))
		}
	}
	if !c.authenticated {
		return nil, refusal("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time")
	}
	if proto != "" {
		c.resp3 = proto == "3"
	}
	return say(c.greeting(c.resp3))
}

func (c *conn) greeting(resp3 bool) func(*writer) {
	return func(w *writer) {
		version := int64(2)
		if resp3 {
			version = 3
		}
		w.pairs(7)
		w.text("server")
		w.text("redis")
		w.text("version")
		w.text(redisVersion)
		w.text("proto")
		w.number(version)
		w.text("id")
		w.number(c.id)
		w.text("mode")
		w.text("standalone")
		w.text("role")
		w.text("master")
		w.text("modules")
		w.array(0)
	}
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
