package redis

import (
	"bytes"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// database is the number that SELECT chooses. The cluster has one key space; see keyspace.Place.
type database int

var errReserved = unsupported("ERR the key is reserved for another database")

// place returns ops with the keys of database d translated to their names in the cluster.
func (d database) place(ops []*wire.KeyOp) ([]*wire.KeyOp, error) {
	if d == 0 {
		if slices.ContainsFunc(ops, func(op *wire.KeyOp) bool { return !publishes(op) && slices.ContainsFunc(keysOf(op), d.isReserved) }) {
			return nil, errReserved
		}
		return ops, nil
	}
	placed := make([]*wire.KeyOp, len(ops))
	for i, op := range ops {
		c := copyOp(op)
		switch {
		case publishes(op):
		case namesAll(op):
			c.Database = uint32(d)
		case op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_RENAME:
			c.Key, c.Args = d.name(c.GetKey()), d.names(c.GetArgs())
		default:
			c.Key = d.name(c.GetKey())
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
	db, _ := keyspace.Split(string(key))
	return db != 0
}

func (d database) name(key []byte) []byte { return keyspace.Place(int(d), key) }

func (d database) names(keys [][]byte) [][]byte {
	placed := make([][]byte, len(keys))
	for i, k := range keys {
		placed[i] = d.name(k)
	}
	return placed
}

func selectDB(c *conn, args [][]byte) (*task, error) {
	n, err := parseInteger(args[1])
	switch {
	case err != nil:
		return nil, err
	case n < 0 || n >= keyspace.Databases:
		return nil, refusal("ERR DB index is out of range")
	case n != 0 && c.user.prefix != "":
		return nil, refusal("ERR a user with a prefix has only database 0")
	}
	c.use(database(n))
	return okTask()
}

func (c *conn) use(d database) {
	changed := c.settings
	changed.db = d
	c.restore(changed)
}

// restore sets all settings of the connection.
func (c *conn) restore(s settings) {
	c.self.Lock()
	defer c.self.Unlock()
	c.settings = s
}

func dbsize(*conn, [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_COUNT}, number)
}

func checkFlushMode(a [][]byte) error {
	if len(a) > 2 || len(a) == 2 && !bytes.EqualFold(a[1], []byte("sync")) && !bytes.EqualFold(a[1], []byte("async")) {
		return errSyntax
	}
	return nil
}

func flushAll(_ *conn, a [][]byte) (*task, error) {
	if err := checkFlushMode(a); err != nil {
		return nil, err
	}
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_FLUSH}, okOrNull)
}

// flushDB deletes the keys of one database, in several steps.
func flushDB(c *conn, a [][]byte) (*task, error) {
	if err := checkFlushMode(a); err != nil {
		return nil, err
	}
	if c.atomic {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_FLUSH, Flags: keyspace.FlushDatabase}, okOrNull)
	}
	return &task{run: func(c *conn, w *writer) error {
		err := c.scanAll(&wire.KeyOp{Kind: opScan, Flags: math.MaxInt32}, func(keys []*wire.KeyReply) error {
			for some := range slices.Chunk(keys, keysAtOnceMax) {
				ops := make([]*wire.KeyOp, len(some))
				for i, k := range some {
					ops[i] = &wire.KeyOp{Kind: opDelete, Key: k.GetValue()}
				}
				if _, err := c.do(ops); err != nil {
					return err
				}
			}
			return nil
		})
		w.ok()
		return err
	}}, nil
}
