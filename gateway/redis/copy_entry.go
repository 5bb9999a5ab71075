package redis

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
)

// keyType says how a whole key of one type is copied. DUMP and RESTORE would not do: Redis 8.8 and Valkey 9.1 refuse each
// other's format.
type keyType struct {
	read, write string // the commands, without the key
	width       int    // arguments for each member
}

var keyTypes = map[string]keyType{
	"string": {"GET", "SET", 1},
	"hash":   {"HGETALL", "HSET", 2},
	"set":    {"SMEMBERS", "SADD", 1},
	"list":   {"LRANGE 0 -1", "RPUSH", 1},
	"zset":   {"ZRANGE 0 -1 WITHSCORES", "ZADD", 2},
}

// entry is a key as a copy has read it.
type entry struct {
	key     []byte
	kind    string    // as TYPE returns it
	args    [][]byte  // of the command that writes the value; nil if the key does not exist
	end     time.Time // zero without a TTL
	problem string    // why the key cannot be copied
}

func (e *entry) isAbsent() bool { return e.args == nil && e.problem == "" }

// setValue takes the reply to the type's read command.
func (e *entry) setValue(r reply) {
	if r.kind == '$' && !r.null {
		e.args = [][]byte{r.text}
	}
	size := len(r.text)
	for _, item := range r.items {
		e.args = append(e.args, item.text)
		size += len(item.text)
	}
	switch {
	case r.kind == '-':
		e.problem = "they cannot be read: " + string(r.text)
	case size > opsBytesMax || len(r.items) > argumentsMax/2: // a node would close the connection
		e.problem = "they are larger than 1008 KiB"
	case e.kind == "zset":
		for i := 1; i < len(e.args); i += 2 { // ZADD takes the score first, and servers differ in its digits
			score, _ := strconv.ParseFloat(string(e.args[i]), 64)
			e.args[i-1], e.args[i] = []byte(formatScore(score)), e.args[i-1]
		}
	}
}

// writeCommands returns the commands that replace the key atomically.
func (e *entry) writeCommands() [][][]byte {
	write := commandOnKey(keyTypes[e.kind].write, e.key, e.args...)
	ttl := strconv.AppendInt(nil, max(time.Until(e.end).Milliseconds(), 1), 10)
	if e.kind == "string" {
		if !e.end.IsZero() {
			write = append(write, []byte("PX"), ttl)
		}
		return [][][]byte{write}
	}
	commands := [][][]byte{{[]byte("MULTI")}, commandOnKey("DEL", e.key), write}
	if !e.end.IsZero() {
		commands = append(commands, commandOnKey("PEXPIRE", e.key, ttl))
	}
	return append(commands, [][]byte{[]byte("EXEC")})
}

// endsWith reports whether a copy of the key ends with it, given the reply to a PTTL that was sent after asked.
func (e *entry) endsWith(pttl reply, asked time.Time) bool {
	ttl, err := strconv.ParseInt(string(pttl.text), 10, 64)
	if e.end.IsZero() || ttl == ttlOfPermanentKey {
		return e.end.IsZero() && ttl == ttlOfPermanentKey
	}
	end := asked.Add(time.Duration(min(ttl, ttlMaxMS)) * time.Millisecond) // an absent key has just ended
	return err == nil && end.Sub(e.end).Abs() <= expiryTolerance+time.Since(asked)+time.Until(e.end)/100
}

// fingerprint is what a copy remembers of an entry.
type fingerprint struct {
	hash       uint64 // of the type and the value
	end        time.Time
	isWritten  bool
	isVerified bool // the source was read again
}

func (e *entry) fingerprint() fingerprint {
	sum := xxhash.Sum64String(e.kind)
	var hashes []byte
	for member := range slices.Chunk(e.args, max(keyTypes[e.kind].width, 1)) {
		hashes = hashes[:0]
		if e.kind == "list" { // only there the order counts
			hashes = binary.BigEndian.AppendUint64(hashes, sum)
		}
		for _, part := range member {
			hashes = binary.BigEndian.AppendUint64(hashes, xxhash.Sum64(part))
		}
		sum += xxhash.Sum64(hashes)
	}
	return fingerprint{hash: sum, end: e.end}
}

// commandOnKey returns the words of command, with the key after the first, followed by args.
func commandOnKey(command string, key []byte, args ...[]byte) [][]byte {
	return append(slices.Insert(bytes.Fields([]byte(command)), 1, key), args...)
}

func commandForEach(command string, keys [][]byte) (commands [][][]byte) {
	name := []byte(command)
	for _, key := range keys {
		commands = append(commands, [][]byte{name, key})
	}
	return commands
}
