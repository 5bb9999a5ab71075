package redis

import (
	"bytes"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// database is the number that SELECT chooses. The cluster has one key space; see keyspace.QualifyKey.
type database int

var errReserved = unsupported{limitReservedKey, "ERR the key is reserved for another database"}

// translateKeys returns ops with the keys of database d translated to their names in the cluster.
func (d database) translateKeys(ops []*wire.KeyOp) ([]*wire.KeyOp, error) {
	if d == 0 {
		if slices.ContainsFunc(ops, func(op *wire.KeyOp) bool { return !isPublish(op) && slices.ContainsFunc(keysOf(op), d.isReserved) }) {
			return nil, errReserved
		}
		return ops, nil
	}
	placed := make([]*wire.KeyOp, len(ops))
	for i, op := range ops {
		c := copyOp(op)
		switch {
		case isPublish(op):
		case affectsAllKeys(op):
			c.Database = uint32(d)
		case op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_RENAME:
			c.Key, c.Args = d.clusterKey(c.GetKey()), d.clusterKeys(c.GetArgs())
		default:
			c.Key = d.clusterKey(c.GetKey())
		}
		placed[i] = c
	}
	return placed, nil
}

// isReserved reports whether the key's name in the cluster would collide with a key of another
// database.
func (d database) isReserved(key []byte) bool {
	if d != 0 || len(key) == 0 || key[0] != 0 {
		return false
	}
	db, _ := keyspace.SplitQualifiedKey(string(key))
	return db != 0
}

func (d database) clusterKey(key []byte) []byte { return keyspace.QualifyKey(int(d), key) }

func (d database) clusterKeys(keys [][]byte) [][]byte {
	placed := make([][]byte, len(keys))
	for i, k := range keys {
		placed[i] = d.clusterKey(k)
	}
	return placed
}

func handleSelect(c *conn, args [][]byte) (*task, error) {
	n, err := parseInteger(args[1])
	switch {
	case err != nil:
		return nil, err
	case n < 0 || n >= keyspace.Databases:
		return nil, refusal("ERR DB index is out of range")
	case n != 0 && c.user.prefix != "":
		return nil, refusal("ERR a user with a prefix has only database 0")
	}
	c.selectDatabase(database(n))
	return okTask()
}

func (c *conn) selectDatabase(d database) {
	changed := c.settings
	changed.db = d
	c.setSettings(changed)
}

// setSettings sets all settings of the connection.
func (c *conn) setSettings(s settings) {
	c.self.Lock()
	defer c.self.Unlock()
	c.settings = s
}

func handleDBSize(*conn, [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_COUNT}, writeNumber)
}

func checkFlushMode(a [][]byte) error {
	if len(a) > 2 || len(a) == 2 && !bytes.EqualFold(a[1], []byte("sync")) && !bytes.EqualFold(a[1], []byte("async")) {
		return errSyntax
	}
	return nil
}

func handleFlushAll(_ *conn, a [][]byte) (*task, error) {
	if err := checkFlushMode(a); err != nil {
		return nil, err
	}
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_FLUSH}, writeOKOrNull)
}

// handleFlushDB deletes the keys of one database, in several steps.
func handleFlushDB(c *conn, a [][]byte) (*task, error) {
	if err := checkFlushMode(a); err != nil {
		return nil, err
	}
	if c.atomic {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_FLUSH, Flags: keyspace.FlushDatabase}, writeOKOrNull)
	}
	return &task{run: func(c *conn, w *writer) error {
		err := c.scanAll(&wire.KeyOp{Kind: opScan, Flags: math.MaxInt32}, func(keys []*wire.KeyReply) error {
			for some := range slices.Chunk(keys, keysAtOnceMax) {
				ops := make([]*wire.KeyOp, len(some))
				for i, k := range some {
					ops[i] = &wire.KeyOp{Kind: opDelete, Key: k.GetValue()}
				}
				if _, err := c.runStepOps(ops); err != nil {
					return err
				}
			}
			return nil
		})
		w.writeOK()
		return err
	}}, nil
}
