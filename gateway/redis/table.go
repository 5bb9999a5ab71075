package redis

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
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
	// docs/reference/redis-commands.md.
	differs string
}

var (
	none = [2]int{0, 0}
	one  = [2]int{1, 1}
	many = [2]int{1, -1}
)

func (c *command) acceptsArgCount(args int) bool {
	return args == c.arity || c.arity < 0 && args >= -c.arity
}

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
		{"Sorted sets", sortedSetCommands()}, {"Transactions, scripts and messages", scriptAndMessageCommands()},
		{"Connections and the server", serverCommands()},
	}
	for _, s := range table {
		for i := range s.commands {
			commands[s.commands[i].name] = &s.commands[i]
		}
	}
}

// lookupCommand returns the command with a name, or nil.
func lookupCommand(name []byte) *command {
	return commands[strings.ToLower(string(name[:min(len(name), 32)]))]
}

const (
	inSteps    = "More than 512 keys go in several steps, between which other commands run; not so within `MULTI` or a script."
	allAtOnce  = "Returns all members at once, whatever the cursor and `COUNT`, as Redis does for small values."
	notInMulti = "Refused within `MULTI`."
)

func stringCommands() []command {
	return []command{
		{"get", 2, one, handleGet, ""},
		{"mget", -2, many, handleMGet, inSteps},
		{"strlen", 2, one, lengthHandler("string"), ""},
		{"getrange", 4, one, handleGetRange, ""},
		{"set", -3, one, handleSet, ""},
		{"setnx", 3, one, handleSetNX, ""},
		{"setex", 4, one, setexHandler("ex"), ""},
		{"psetex", 4, one, setexHandler("px"), ""},
		{"mset", -3, many, handleMSet, ""},
		{"msetnx", -3, many, handleMSetNX, ""},
		{"getset", 3, one, handleGetSet, ""},
		{"getdel", 2, one, handleGetDel, ""},
		{"getex", -2, one, handleGetEx, ""},
		{"append", 3, one, handleAppend, ""},
		{"incr", 2, one, incrHandler(1, false), ""},
		{"decr", 2, one, incrHandler(-1, false), ""},
		{"incrby", 3, one, incrHandler(1, true), ""},
		{"decrby", 3, one, incrHandler(-1, true), ""},
	}
}

func keyCommands() []command {
	const withPrefix = "A user with a prefix needs a pattern that begins with it, and cannot use the command within `MULTI`."
	return []command{
		{"exists", -2, many, sumPerKeyHandler(wire.KeyOpKind_KEY_OP_KIND_EXISTS), inSteps},
		{"touch", -2, many, sumPerKeyHandler(wire.KeyOpKind_KEY_OP_KIND_EXISTS), inSteps},
		{"del", -2, many, sumPerKeyHandler(opDelete), inSteps},
		{"unlink", -2, many, sumPerKeyHandler(opDelete), inSteps},
		{"type", 2, one, handleType, ""},
		{"rename", 3, [2]int{1, 2}, handleRename, ""},
		{"ttl", 2, one, ttlHandler(1000), ""},
		{"pttl", 2, one, ttlHandler(1), ""},
		{"expire", -3, one, expireHandler("ex"), ""},
		{"pexpire", -3, one, expireHandler("px"), ""},
		{"expireat", -3, one, expireHandler("exat"), ""},
		{"pexpireat", -3, one, expireHandler("pxat"), ""},
		{"persist", 2, one, handlePersist, ""},
		{"scan", -2, none, handleScan, "Cursors and pages are not those of Redis. " + withPrefix},
		{"keys", 2, none, handleKeys, "Goes in steps and is no snapshot, but within `MULTI`. " + withPrefix},
		{"dbsize", 1, none, handleDBSize, "Refused to a user with a prefix."},
		{
			"flushdb",
			-1,
			none,
			handleFlushDB,
			"Goes in steps, with a `del` notification for each key, but within `MULTI`. Refused to a user with a prefix.",
		},
		{"flushall", -1, none, handleFlushAll, "Refused to a user with a prefix."},
	}
}

func collectionCommands() []command {
	return []command{
		{"hget", 3, one, handleHGet, ""},
		{"hmget", -3, one, handleHMGet, ""},
		{"hgetall", 2, one, handleHGetAll, ""},
		{"hkeys", 2, one, hkeysOrHvalsHandler(0), ""},
		{"hvals", 2, one, hkeysOrHvalsHandler(1), ""},
		{"hlen", 2, one, lengthHandler("hash"), ""},
		{"hexists", 3, one, handleHExists, ""},
		{"hincrby", 4, one, handleHIncrBy, ""},
		{"hset", -4, one, hsetHandler(false), ""},
		{"hmset", -4, one, hsetHandler(true), ""},
		{"hsetnx", 4, one, handleHSetNX, ""},
		{"hdel", -3, one, handleHDel, ""},
		{
			"hscan",
			-3,
			one,
			scanMembersHandler(wire.KeyOpKind_KEY_OP_KIND_HGETALL, 2, writeValues),
			allAtOnce + " `NOVALUES` of Redis 7.4 is refused.",
		},
		{"sadd", -3, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_SADD, writeNumber), ""},
		{"srem", -3, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_SREM, writeNumber), ""},
		{"sismember", 3, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, writeIsMember), ""},
		{"smismember", -3, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, writeAreMembers), ""},
		{"smembers", 2, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, writeAllMembers), ""},
		{"scard", 2, one, lengthHandler("set"), ""},
		{"srandmember", -2, one, handleSRandMember, "A negative count is refused."},
		{"spop", -2, one, handleSPop, "Only the first member is random; further ones are its neighbours."},
		{"sscan", -3, one, scanMembersHandler(wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, 1, writeValues), allAtOnce},
		{"lpush", -3, one, pushHandler(keyspace.PushFirst), ""},
		{"rpush", -3, one, pushHandler(0), ""},
		{"lpop", -2, one, popHandler(false), ""},
		{"rpop", -2, one, popHandler(true), ""},
		{"llen", 2, one, lengthHandler("list"), ""},
		{"lrange", 4, one, handleLRange, ""},
		{"lindex", 3, one, handleLIndex, ""},
		{"ltrim", 4, one, handleLTrim, ""},
		{"lrem", 4, one, handleLRem, ""},
	}
}

func sortedSetCommands() []command {
	const negativeZero = "An increment of -0 is refused."
	return []command{
		{"zadd", -4, one, handleZAdd, negativeZero},
		{"zincrby", 4, one, handleZIncrBy, negativeZero},
		{"zrem", -3, one, membersHandler(wire.KeyOpKind_KEY_OP_KIND_ZREM, writeNumber), ""},
		{"zcard", 2, one, lengthHandler("zset"), ""},
		{"zcount", 4, one, rangeHandler(opZRange, parseScoreRange), ""},
		{"zscore", 3, one, membersHandler(opZScore, writeScore), ""},
		{"zrank", -3, one, zrankHandler(0), ""},
		{"zrevrank", -3, one, zrankHandler(keyspace.RankReverse), ""},
		{"zrange", -4, one, zrangeHandler(false, false), "`BYLEX` is refused."},
		{"zrevrange", -4, one, zrangeHandler(false, true), ""},
		{"zrangebyscore", -4, one, zrangeHandler(true, false), ""},
		{"zrevrangebyscore", -4, one, zrangeHandler(true, true), ""},
		{"zremrangebyrank", 4, one, rangeHandler(opZCut, parseIndexRange), ""},
		{"zremrangebyscore", 4, one, rangeHandler(opZCut, parseScoreRange), ""},
		{"zscan", -3, one, scanMembersHandler(opZRange, 1, writeFlatScores), allAtOnce},
	}
}

func scriptAndMessageCommands() []command {
	const counts = "Returns the subscribers at this node or agent, as in a Redis Cluster."
	return []command{
		{"multi", 1, none, handleMulti, ""},
		{"exec", 1, none, handleExec, "See [Transactions](#transactions)."},
		{"discard", 1, none, handleDiscard, ""},
		{"watch", -2, many, handleWatch, "See [Transactions](#transactions)."},
		{"unwatch", 1, none, handleUnwatch, ""},
		{"eval", -3, none, handleEval, "See [Scripts](#scripts)."},
		{"evalsha", -3, none, handleEval, "See [Scripts](#scripts)."},
		{"script", -2, none, handleScript, "Only `LOAD`, `EXISTS` and `FLUSH`. Each node and agent has its own scripts for each user."},
		{"publish", 3, none, handlePublish, counts},
		{"spublish", 3, none, handlePublish, counts},
		{"subscribe", -2, none, handleSubscribe, notInMulti},
		{"psubscribe", -2, none, handleSubscribe, notInMulti},
		{"ssubscribe", -2, none, handleSubscribe, notInMulti},
		{"unsubscribe", -1, none, handleUnsubscribe, notInMulti},
		{"punsubscribe", -1, none, handleUnsubscribe, notInMulti},
		{"sunsubscribe", -1, none, handleUnsubscribe, notInMulti},
		{
			"pubsub",
			-2,
			none,
			handlePubSub,
			"Counts the subscribers of all nodes; for a user with a prefix only those of its channels. " + notInMulti,
		},
	}
}

func serverCommands() []command {
	const internal = "Not in Redis: agents send it to nodes. " + notInMulti
	return []command{
		{"hello", -1, none, handleHello, "Reports version " + redisVersion + ". " + notInMulti},
		{"auth", -2, none, handleAuth, notInMulti},
		{"quit", -1, none, handleQuit, ""},
		{"select", 2, none, handleSelect, "A user with a prefix has only database 0."},
		{"ping", -1, none, handlePing, ""},
		{"echo", 2, none, handleEcho, ""},
		{"time", 1, none, handleTime, ""},
		{
			"client",
			-2,
			none,
			handleClient,
			"Only `ID`, `GETNAME`, `SETNAME`, `SETINFO`, `LIST` (fewer fields, no options, refused to a user with a prefix), " +
				"`NO-EVICT`, `NO-TOUCH`, `MAINT_NOTIFICATIONS`, `TRACKING` and `CACHING`; see [Client-side caching](#client-side-caching). A name has at most 256 bytes.",
		},
		{
			"info",
			-1,
			none,
			handleInfo,
			"Has the fields that `redis-cli --stat` and redis_exporter need. Counters are those of this node or agent; `used_memory` is what all keys " +
				"are charged. A user with a prefix gets its own counters, and no keys or memory. These are also missing within `MULTI`, and while there is no leader.",
		},
		{
			"config",
			-2,
			none,
			handleConfig,
			"Only `GET` of a few settings, and `SET notify-keyspace-events` with `E`, `g` and `x`, which changes nothing.",
		},
		{"command", -1, none, handleCommandCommand, "Only without arguments (no flags are listed), `COUNT` and `DOCS` (empty)."},
		{"baton.query", 2, none, handleBatonQuery, internal},
		{"baton.write", 2, none, handleBatonWrite, internal},
		{"baton.follow", 2, none, handleBatonFollow, internal},
	}
}
