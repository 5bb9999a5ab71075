package redis

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/gateway/redis/internal/lua"
	"github.com/baton-cluster/baton/internal/wire"
)

// unsupported is an error reply that Redis would not send. It aborts a script or a transaction, which would otherwise go on
// differently than in Redis. Many clients swallow errors, so the server also reports it to the operator.
type unsupported struct {
	name string // one of refusalNames, or empty for a probe
	text string
}

func (u unsupported) Error() string { return u.text }

// The names under which status, metrics and the log report a refusal. refusalNames adds those of commands and of Lua.
const (
	limitBudget        = "limit:budget"
	limitCommandSize   = "limit:command-size"
	limitKeySize       = "limit:key-size"
	limitPattern       = "limit:pattern-size"
	limitReplySize     = "limit:reply-size"
	limitReservedKey   = "limit:reserved-key"
	limitScriptSize    = "limit:script-size"
	limitSubscriptions = "limit:subscriptions"
	limitTTL           = "limit:ttl"
	limitValueSize     = "limit:value-size"
	limitWork          = "limit:work"
	limitOther         = "limit:other"
	luaUndeclaredKey   = "lua:undeclared-key"
	commandOfModule    = "command:of-a-module"
)

// probes are the missing commands with which clients and exporters find out what kind of server they have.
var probes = strings.Fields("acl asking cluster latency module readonly readwrite role sentinel slowlog")

// missingCommands are the other commands of Redis 8.8 that the table lacks, and DELIFEQ of Valkey.
var missingCommands = strings.Fields(`
	arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan
	arseek arset bgrewriteaof bgsave bitcount bitfield bitfield_ro bitop bitpos blmove blmpop blpop brpop brpoplpush bzmpop
	bzpopmax bzpopmin copy debug delex delifeq digest dump eval_ro evalsha_ro expiretime failover fcall fcall_ro function geoadd
	geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit hexpire
	hexpireat hexpiretime hgetdel hgetex hincrbyfloat hotkeys hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hsetex
	hstrlen httl incrbyfloat increx lastsave lcs linsert lmove lmpop lolwut lpos lpushx lset memory migrate monitor move msetex
	object pexpiretime pfadd pfcount pfdebug pfmerge pfselftest psync randomkey renamenx replconf replicaof reset restore
	restore-asking rpoplpush rpushx save sdiff sdiffstore setbit setrange shutdown sinter sintercard sinterstore slaveof smove
	sort sort_ro substr sunion sunionstore swapdb sync trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks
	vrandmember vrange vrem vsetattr vsim wait waitaof xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xgroup
	xidmprecord xinfo xlen xnack xpending xrange xread xreadgroup xrevrange xsetid xtrim zdiff zdiffstore zinter zintercard
	zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrangebylex zrangestore zremrangebylex zrevrangebylex zunion
	zunionstore`)

// unknownOptionError returns the error of Redis 7.2 for an unknown option. newer lists those that Redis has added since.
func unknownOptionError(command string, option []byte, newer ...string) error {
	if slices.ContainsFunc(newer, func(name string) bool { return strings.EqualFold(name, string(option)) }) {
		return unsupported{"command:" + command, string(errSyntax)}
	}
	return errSyntax
}

// refusalNames returns the sorted names that are reported. So no text of a client reaches a log or a metric.
func refusalNames() []string {
	names := append(lua.Reasons(),
		limitBudget, limitCommandSize, limitKeySize, limitPattern, limitReplySize, limitReservedKey, limitScriptSize,
		limitSubscriptions, limitTTL, limitValueSize, limitWork, limitOther, luaUndeclaredKey, commandOfModule)
	for _, name := range slices.Concat(missingCommands, slices.Collect(maps.Keys(commands))) {
		names = append(names, "command:"+name)
	}
	slices.Sort(names)
	return names
}

const (
	// refusalLogInterval is the least time between two log lines for one name.
	refusalLogInterval = 10 * time.Minute
	// refusalReportInterval is how often an agent reports its refusals to a node.
	refusalReportInterval = time.Second
)

// refusalLog counts a server's unsupported errors by name.
type refusalLog struct {
	names []string // refusalNames
	log   *slog.Logger
	now   func() time.Time

	mu     sync.Mutex
	byName map[string]refusalCount
}

type refusalCount struct {
	count          uint64
	last, loggedAt time.Time
}

// add ignores a name that is not one of refusalNames.
func (l *refusalLog) add(name string, count uint64) {
	if _, ok := slices.BinarySearch(l.names, name); !ok {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.byName[name]
	r.count += count
	r.last = l.now()
	if r.last.Sub(r.loggedAt) >= refusalLogInterval {
		r.loggedAt = r.last
		l.log.Warn("the Redis port has refused what Redis would do: see docs/reference/redis-commands.md", "name", name, "count", r.count)
	}
	l.byName[name] = r
}

// Refusals returns how often the server or one of its agents has refused what Redis would do, by names such as
// "command:blpop", "lua:cjson" and "limit:value-size". It leaves out the names that were last refused before since.
func (s *Server) Refusals(since time.Time) map[string]uint64 {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	counts := map[string]uint64{}
	for name, r := range s.refusals.byName {
		if !r.last.Before(since) {
			counts[name] = r.count
		}
	}
	return counts
}

// reportRefusals sends an agent's new refusals to a node, because an agent has no metrics and no status. A report may be lost
// or counted twice if that node fails.
func (s *Server) reportRefusals() {
	var reported map[string]uint64
	for {
		select {
		case <-time.After(refusalReportInterval):
		case <-s.ctx.Done():
			return
		}
		counts, report := s.Refusals(time.Time{}), &wire.KeyQuery{Refusals: map[string]uint32{}}
		for name, count := range counts {
			if count > reported[name] {
				report.Refusals[name] = uint32(count - reported[name])
			}
		}
		reported = counts
		if len(report.Refusals) > 0 {
			s.agent.Query(report, func(*wire.KeyAnswer, error) {})
		}
	}
}

// writeFailure writes an error reply.
func (w *writer) writeFailure(err error) {
	if u, ok := errors.AsType[unsupported](err); ok {
		w.onUnsupported(u)
	}
	w.writeError(err.Error())
}
