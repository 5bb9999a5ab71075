package redis

import (
	"strings"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// command is a row of the command table.
type command struct {
	name string
	// arity is the argument count as in Redis, including the command's name. A negative arity is a
	// minimum.
	arity int
	// keys are the positions of the first and last key, as COMMAND lists them.
	keys [2]int
	// parse returns the command's task, or an error reply.
	parse func(c *conn, args [][]byte) (*task, error)
	// differs describes how the command differs from Redis, for
	// docs/redis/commands.md.
	differs string
}

var (
	none = [2]int{0, 0}
	one  = [2]int{1, 1}
	many = [2]int{1, -1}
)

func (c *command) accepts(args int) bool { return args == c.arity || c.arity < 0 && args >= -c.arity }

// section is a part of the command table.
type section struct {
	title    string
	commands []command
}

// table lists all commands, and commands indexes them by name. init fills both,
// because the handler of COMMAND refers to them, which would be an
// initialization cycle.
var (
	table    []section
	commands = map[string]*command{}
)

func init() {
	table = []section{
		{"Strings", stringCommands()}, {"Keys", keyCommands()}, {"Hashes, sets and lists", collectionCommands()},
		{"Sorted sets", sortedCommands()}, {"Transactions, scripts and messages", scriptAndMessageCommands()},
		{"Connections and the server", serverCommands()},
	}
	for _, s := range table {
		for i := range s.commands {
			commands[s.commands[i].name] = &s.commands[i]
		}
	}
}

// lookup returns the command with a name, or nil.
func lookup(name []byte) *command {
	return commands[strings.ToLower(string(name[:min(len(name), 32)]))]
}

const (
	inSteps    = "More than 512 keys go in several steps, between which other commands run; not so within `MULTI` or a script."
	allAtOnce  = "Returns all members at once, whatever the cursor and `COUNT`, as Redis does for small values."
	notInMulti = "Refused within `MULTI`."
)

func stringCommands() []command {
	return []command{
		{"get", 2, one, get, ""},
		{"mget", -2, many, mget, inSteps},
		{"strlen", 2, one, lengthCommand("string"), ""},
		{"getrange", 4, one, getrange, ""},
		{"set", -3, one, set, ""},
		{"setnx", 3, one, setnx, ""},
		{"setex", 4, one, setex("ex"), ""},
		{"psetex", 4, one, setex("px"), ""},
		{"mset", -3, many, mset, ""},
		{"msetnx", -3, many, msetnx, ""},
		{"getset", 3, one, getset, ""},
		{"getdel", 2, one, getdel, ""},
		{"getex", -2, one, getex, ""},
		{"append", 3, one, appendTo, ""},
		{"incr", 2, one, incr(1, false), ""},
		{"decr", 2, one, incr(-1, false), ""},
		{"incrby", 3, one, incr(1, true), ""},
		{"decrby", 3, one, incr(-1, true), ""},
	}
}

func keyCommands() []command {
	const withPrefix = "A user with a prefix needs a pattern that begins with it, and cannot use the command within `MULTI`."
	return []command{
		{"exists", -2, many, sumPerKey(wire.KeyOpKind_KEY_OP_KIND_EXISTS), inSteps},
		{"touch", -2, many, sumPerKey(wire.KeyOpKind_KEY_OP_KIND_EXISTS), inSteps},
		{"del", -2, many, sumPerKey(opDelete), inSteps},
		{"unlink", -2, many, sumPerKey(opDelete), inSteps},
		{"type", 2, one, typeOf, ""},
		{"rename", 3, [2]int{1, 2}, rename, ""},
		{"ttl", 2, one, ttl(1000), ""},
		{"pttl", 2, one, ttl(1), ""},
		{"expire", -3, one, expire("ex"), ""},
		{"pexpire", -3, one, expire("px"), ""},
		{"expireat", -3, one, expire("exat"), ""},
		{"pexpireat", -3, one, expire("pxat"), ""},
		{"persist", 2, one, persist, ""},
		{"scan", -2, none, scan, "Cursors and pages are not those of Redis. " + withPrefix},
		{"keys", 2, none, keys, "Goes in steps and is no snapshot, but within `MULTI`. " + withPrefix},
		{"dbsize", 1, none, dbsize, "Refused to a user with a prefix."},
		{"flushdb", -1, none, flushDB, "Goes in steps, with a `del` notification for each key, but within `MULTI`. Refused to a user with a prefix."},
		{"flushall", -1, none, flushAll, "Refused to a user with a prefix."},
	}
}

func collectionCommands() []command {
	return []command{
		{"hget", 3, one, hget, ""},
		{"hmget", -3, one, hmget, ""},
		{"hgetall", 2, one, hgetall, ""},
		{"hkeys", 2, one, hlist(0), ""},
		{"hvals", 2, one, hlist(1), ""},
		{"hlen", 2, one, lengthCommand("hash"), ""},
		{"hexists", 3, one, hexists, ""},
		{"hincrby", 4, one, hincrby, ""},
		{"hset", -4, one, hset(false), ""},
		{"hmset", -4, one, hset(true), ""},
		{"hsetnx", 4, one, hsetnx, ""},
		{"hdel", -3, one, hdel, ""},
		{"hscan", -3, one, scanMembers(wire.KeyOpKind_KEY_OP_KIND_HGETALL, 2, values), allAtOnce + " `NOVALUES` of Redis 7.4 is refused."},
		{"sadd", -3, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_SADD, number), ""},
		{"srem", -3, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_SREM, number), ""},
		{"sismember", 3, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, isMember), ""},
		{"smismember", -3, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, areMembers), ""},
		{"smembers", 2, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, allMembers), ""},
		{"scard", 2, one, lengthCommand("set"), ""},
		{"srandmember", -2, one, srandmember, "A negative count is refused."},
		{"spop", -2, one, spop, "Only the first member is random; further ones are its neighbours."},
		{"sscan", -3, one, scanMembers(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, 1, values), allAtOnce},
		{"lpush", -3, one, push(keyspace.PushFirst), ""},
		{"rpush", -3, one, push(0), ""},
		{"lpop", -2, one, pop(false), ""},
		{"rpop", -2, one, pop(true), ""},
		{"llen", 2, one, lengthCommand("list"), ""},
		{"lrange", 4, one, lrange, ""},
		{"lindex", 3, one, lindex, ""},
		{"ltrim", 4, one, ltrim, ""},
		{"lrem", 4, one, lrem, ""},
	}
}

func sortedCommands() []command {
	const negativeZero = "An increment of -0 is refused."
	return []command{
		{"zadd", -4, one, zadd, negativeZero},
		{"zincrby", 4, one, zincrby, negativeZero},
		{"zrem", -3, one, membersCommand(wire.KeyOpKind_KEY_OP_KIND_ZREM, number), ""},
		{"zcard", 2, one, lengthCommand("zset"), ""},
		{"zcount", 4, one, rangeCommand(opZRange, parseScoreRange), ""},
		{"zscore", 3, one, membersCommand(opZScore, score), ""},
		{"zrank", -3, one, zrank(0), ""},
		{"zrevrank", -3, one, zrank(keyspace.RankReverse), ""},
		{"zrange", -4, one, zrange(false, false), "`BYLEX` is refused."},
		{"zrevrange", -4, one, zrange(false, true), ""},
		{"zrangebyscore", -4, one, zrange(true, false), ""},
		{"zrevrangebyscore", -4, one, zrange(true, true), ""},
		{"zremrangebyrank", 4, one, rangeCommand(opZCut, parseIndexRange), ""},
		{"zremrangebyscore", 4, one, rangeCommand(opZCut, parseScoreRange), ""},
		{"zscan", -3, one, scanMembers(opZRange, 1, flatScores), allAtOnce},
	}
}

func scriptAndMessageCommands() []command {
	const counts = "Returns the subscribers at this node or agent, as in a Redis Cluster."
	return []command{
		{"multi", 1, none, multi, ""},
		{"exec", 1, none, exec, "See [Transactions](#transactions)."},
		{"discard", 1, none, discard, ""},
		{"watch", -2, many, watch, "See [Transactions](#transactions)."},
		{"unwatch", 1, none, unwatch, ""},
		{"eval", -3, none, eval, "See [Scripts](#scripts)."},
		{"evalsha", -3, none, eval, "See [Scripts](#scripts)."},
		{"script", -2, none, scriptCommand, "Only `LOAD`, `EXISTS` and `FLUSH`. Each node and agent has its own scripts for each user."},
		{"publish", 3, none, publish, counts},
		{"spublish", 3, none, publish, counts},
		{"subscribe", -2, none, subscribe, notInMulti},
		{"psubscribe", -2, none, subscribe, notInMulti},
		{"ssubscribe", -2, none, subscribe, notInMulti},
		{"unsubscribe", -1, none, unsubscribe, notInMulti},
		{"punsubscribe", -1, none, unsubscribe, notInMulti},
		{"sunsubscribe", -1, none, unsubscribe, notInMulti},
		{"pubsub", -2, none, pubsub, "Counts the subscribers of all nodes; for a user with a prefix only those of its channels. " + notInMulti},
	}
}

func serverCommands() []command {
	const internal = "Not in Redis: agents send it to nodes. " + notInMulti
	return []command{
		{"hello", -1, none, hello, "Reports version " + redisVersion + ". " + notInMulti},
		{"auth", -2, none, auth, notInMulti},
		{"quit", -1, none, quit, ""},
		{"select", 2, none, selectDB, "A user with a prefix has only database 0."},
		{"ping", -1, none, ping, ""},
		{"echo", 2, none, echo, ""},
		{"time", 1, none, timeCommand, ""},
		{"client", -2, none, client, "Only `ID`, `GETNAME`, `SETNAME`, `SETINFO`, `LIST` (fewer fields, no options, refused to a user with a prefix), " +
			"`NO-EVICT`, `NO-TOUCH`, `MAINT_NOTIFICATIONS`, `TRACKING` and `CACHING`; see [Client-side caching](#client-side-caching). A name has at most 256 bytes."},
		{"info", -1, none, info, "Has the fields that `redis-cli --stat` and redis_exporter need. Counters are those of this node or agent; `used_memory` is what all keys " +
			"are charged. A user with a prefix gets its own counters, and no keys or memory. These are also missing within `MULTI`, and while there is no leader."},
		{"config", -2, none, config, "Only `GET` of a few settings, and `SET notify-keyspace-events` with `E`, `g` and `x`, which changes nothing."},
		{"command", -1, none, listCommands, "Only without arguments (no flags are listed), `COUNT` and `DOCS` (empty)."},
		{"baton.query", 2, none, batonQuery, internal},
		{"baton.write", 2, none, batonWrite, internal},
		{"baton.follow", 2, none, batonFollow, internal},
	}
}
