package redis

import (
	"bytes"
	"crypto/sha1" //nolint:gosec // Redis identifies scripts by SHA-1
	"encoding/hex"
	"regexp"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/gateway/redis/internal/lua"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// scripts is one user's script cache, keyed by the hash of the source.
type scripts struct {
	mu     sync.Mutex
	byHash map[string]*script
	bytes  int
	lanes  [16]scriptLane
}

// scriptsBytesMax bounds the cached source, with an overhead of scriptBytes per script. Beyond it
// the cache is cleared: clients get NOSCRIPT, as after a restart of Redis, and resend the source.
const scriptsBytesMax, scriptBytes = 1 << 20, 64

type script struct {
	*lua.Script
	deleteIf bool // the script is the common lock release, deleteIfScript
}

func scriptHash(text []byte) string {
	h := sha1.Sum(text) //nolint:gosec // see the import
	return hex.EncodeToString(h[:])
}

func (s *scripts) find(hash []byte) *script {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byHash[strings.ToLower(string(hash))]
}

// compileAndCache compiles and caches a script, unless it is cached, and returns it with
// its hash.
func (s *scripts) compileAndCache(text []byte) (*script, string, error) {
	hash := scriptHash(text)
	if known := s.find([]byte(hash)); known != nil {
		return known, hash, nil
	}
	parsed, err := lua.Parse(string(text))
	if err != nil {
		why := "ERR Error compiling script (new function): " + sanitizeLine([]byte(err.Error()))
		switch {
		case len(text) > lua.SourceBytesMax:
			return nil, "", unsupported{limitScriptSize, why}
		case bytes.HasPrefix(text, []byte("#!")): // the flags of Redis 7
			return nil, "", unsupported{lua.ReasonSyntax, why}
		}
		return nil, "", refusal(why)
	}
	added := &script{Script: parsed, deleteIf: deleteIfPattern.Match(text)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes += scriptBytes + len(text); s.bytes > scriptsBytesMax || s.byHash == nil {
		s.byHash, s.bytes = map[string]*script{}, scriptBytes+len(text)
	}
	s.byHash[hash] = added
	return added, hash, nil
}

// workCompile is the work of compiling a script, for each byte.
const workCompile = 200

// compileScript adds a script to the user's cache and charges the user for the work.
func (c *conn) compileScript(text []byte) (s *script, hash string, err error) {
	hash = scriptHash(text)
	if s = c.user.scripts.find([]byte(hash)); s != nil {
		return s, hash, nil
	}
	work := workSyscalls + min(len(text), lua.SourceBytesMax)*workCompile
	if c.atomic { // EXEC counts the work of all its commands
		c.work += work
		work = 0
	}
	c.user.runCPUWork(func() int {
		s, hash, err = c.user.scripts.compileAndCache(text)
		return work
	})
	return s, hash, err
}

// deleteIfScript is how most clients release a lock. The cluster has an operation that does the same
// in one step. deleteIfPattern matches it with any blanks and quotes.
const deleteIfScript = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

var deleteIfPattern = regexp.MustCompile(strings.NewReplacer(" ", `\s*`, "_", `\s+`).Replace(
	`^ if_redis\.call\( (?i:"get"|'get') , KEYS\[1\] \) == ARGV\[1\] then_return_redis\.call\( (?i:"del"|'del') , KEYS\[1\] \) ;? else_return_0(?:_| ; )end ;? $`),
)

// handleScript handles SCRIPT LOAD text, SCRIPT EXISTS hash… or SCRIPT FLUSH.
func handleScript(c *conn, a [][]byte) (*task, error) {
	s := &c.user.scripts
	switch sub := strings.ToLower(string(a[1])); {
	case sub == "load" && len(a) == 3:
		_, hash, err := c.compileScript(a[2])
		if err != nil {
			return nil, err
		}
		return localTask(func(w *writer) { w.writeBulkString(hash) })
	case sub == "exists" && len(a) > 2:
		var known writer
		known.writeArrayHeader(len(a) - 2)
		for _, hash := range a[2:] {
			writeOneIfPresent(&known, &wire.KeyReply{None: s.find(hash) == nil})
		}
		return localTask(func(w *writer) { w.b = append(w.b, known.b...) })
	case sub == "flush" && checkFlushMode(a[1:]) == nil:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.byHash, s.bytes = nil, 0
		return okTask()
	}
	return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try SCRIPT HELP.", sanitizeLine(a[1]))
}

// handleEval handles EVAL text keys key… argument…, or EVALSHA with the text's hash.
func handleEval(c *conn, a [][]byte) (*task, error) {
	count, err := parseInteger(a[2])
	switch {
	case err != nil:
		return nil, err
	case count < 0:
		return nil, refusal("ERR Number of keys can't be negative")
	case count > int64(len(a)-3):
		return nil, refusal("ERR Number of keys can't be greater than number of args")
	case count > queuedMax || commandBytes(a) > opsBytesMax:
		return nil, errCommandSize
	}
	var s *script
	if strings.EqualFold(string(a[0]), "evalsha") {
		if s = c.user.scripts.find(a[1]); s == nil {
			return nil, refusal("NOSCRIPT No matching script. Please use EVAL.")
		}
	} else if s, _, err = c.compileScript(a[1]); err != nil {
		return nil, err
	}
	keys, args := a[3:3+count], a[3+count:]
	if s.deleteIf && len(keys) == 1 && len(args) > 0 {
		return opTask(&wire.KeyOp{Kind: opDeleteIf, Key: keys[0], Args: args[:1]}, writeNumber)
	}
	call := &scriptCall{user: c.user, script: s, db: c.db, resp3: c.resp3, keys: keys, placed: c.db.clusterKeys(keys), args: args}
	return &task{ops: keyspace.ReadRecordOps(keys), script: call, reply: call.writeReply}, nil
}
