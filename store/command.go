package store

import (
	"cmp"
	"fmt"
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// properties says when a kind of command is accepted, and whether followers must learn of its commit at once. Each call
// of declare sets all fields.
type properties struct {
	// level is the feature level that has introduced the command. A node does not propose it in a cluster of a lower level.
	level uint32
	// init says whether the command is accepted before InitCluster has been applied. With afterInit, it is refused with
	// NOT_INITIALISED until then.
	init initRule
	// firstCell reports whether only the cluster's first cell, in which all settings are made, accepts the command.
	// Other cells then refuse it with OTHER_CELL.
	firstCell func(c *wire.Command) bool
	// waits reports whether the command must be refused with RETRY for now, because this cell, or another cell that the
	// command concerns, was restored to an older state and has not finished its recovery (C10).
	waits func(cells state.Cells, c *wire.Command) bool
	// followers reports whether other nodes act on the command when they apply it, so that the leader must tell them of
	// its commit at once. All other commands matter only to their proposer, which gets the result from the leader.
	// forwarded is set if the proposer is a follower.
	followers func(c *wire.Command, forwarded bool) bool
}

type initRule int

const (
	afterInit initRule = iota + 1
	beforeInit
)

// The usual values of the fields firstCell, waits and followers of properties.

func anyCell(*wire.Command) bool       { return false }
func firstCellOnly(*wire.Command) bool { return true }

func runsInRecovery(state.Cells, *wire.Command) bool           { return false }
func waitsForRecovery(cells state.Cells, _ *wire.Command) bool { return cells.Recovering() }

func followersLag(*wire.Command, bool) bool   { return false }
func followersAwait(*wire.Command, bool) bool { return true }

// command describes one kind of command: its properties, its name, and the function that applies it.
type command struct {
	properties
	name  protoreflect.Name
	apply func(tx *state.Tx, c *wire.Command, res *wire.Result)
}

// commands holds the description of each kind of command, by the Go type of wire.Command.Kind. The init functions of
// this package fill it through declare.
var commands = map[reflect.Type]*command{}

// declare registers the kind of command whose message has the type M. The callback get extracts that message from a
// wire.Command. The callback apply changes the state and fills in res, which starts with the code OK and the command's
// position in the log. If apply sets another code, it must leave the state unchanged (P8).
func declare[M proto.Message](get func(*wire.Command) M, apply func(tx *state.Tx, c M, res *wire.Result), p properties) {
	if p.level == 0 || p.init == 0 || p.firstCell == nil || p.waits == nil || p.followers == nil {
		panic("store: a command must declare all its properties")
	}
	c := &wire.Command{}
	kinds := c.ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		if kind := kinds.Get(i); kind.Message() == get(c).ProtoReflect().Descriptor() {
			c.ProtoReflect().Mutable(kind)
			commands[reflect.TypeOf(c.Kind)] = &command{
				p,
				kind.Name(),
				func(tx *state.Tx, c *wire.Command, res *wire.Result) { apply(tx, get(c), res) },
			}
		}
	}
}

// declarationOf returns what declare has registered for the kind of c, or nil if this build does not know that kind.
func declarationOf(c *wire.Command) *command { return commands[reflect.TypeOf(c.GetKind())] }

// CanApply reports whether this build can apply c. For RaiseLevel, the build must also support the new level.
func CanApply(c *wire.Command) bool {
	return declarationOf(c) != nil && c.GetRaiseLevel().GetLevel() <= wire.FeatureLevel
}

// CheckLevel returns UPGRADE_NOT_FINAL if a cluster of the given feature level must not write a command, or one of its fields.
func CheckLevel(c *wire.Command, level uint32) error {
	level = cmp.Or(level, wire.OldestPeerLevel)
	if d := declarationOf(c); d != nil && d.level > level {
		return wire.ErrNeedsLevel(d.name, d.level, level)
	}
	return wire.CheckLevel(c, level)
}

// FollowersAwait reports whether followers act on the command c when they apply it, so that the leader must tell them
// of its commit at once instead of with the next entry. forwarded is set if a follower has proposed the command.
func FollowersAwait(c *wire.Command, forwarded bool) bool {
	d := declarationOf(c)
	return d != nil && d.followers(c, forwarded)
}

// applyCommand applies c, and overwrites res with its result.
func applyCommand(tx *state.Tx, c *wire.Command, res *wire.Result) {
	*res = wire.Result{Position: tx.Position()}
	cells := tx.Cells()
	switch d := declarationOf(c); {
	case d == nil:
		panic(fmt.Sprintf("store: unknown command kind %T at position %d", c.GetKind(), tx.Position()))
	case d.init == afterInit && len(tx.Cluster().GetClusterId()) == 0:
		res.Code = wire.Code_NOT_INITIALISED
	case cells.ID() != wire.FirstCell && d.firstCell(c):
		res.Code, res.Cell = wire.Code_OTHER_CELL, wire.FirstCell
	case cells.Enabled() && d.waits(cells, c):
		res.Code = wire.Code_RETRY
	default:
		d.apply(tx, c, res)
		if res.Code == wire.Code_OTHER_CELL && c.Session() != "" {
			res.Cell, _ = cells.OtherHomeOf(c.Session())
		}
	}
}

const (
	// labelBytesMax bounds the ids, nonces, names and hashes in the tables. Longer values are refused.
	labelBytesMax = 128
	// noteBytesMax bounds text that is stored only for display. Longer text is truncated, because an abort or a fence
	// must not fail because of its reason.
	noteBytesMax = 256
)

// validLabel reports whether v is acceptable as an id or a nonce: it is not empty, and has at most labelBytesMax bytes.
func validLabel[T string | []byte](v T) bool { return len(v) > 0 && len(v) <= labelBytesMax }

// truncateNote truncates text to noteBytesMax without splitting a rune, because a row cannot hold invalid UTF-8.
func truncateNote(v string) string {
	if len(v) <= noteBytesMax {
		return v
	}
	n := noteBytesMax
	for n > 0 && !utf8.RuneStart(v[n]) {
		n--
	}
	return v[:n]
}

// update copies a row of the table t, passes the copy to the callback change, stores the copy and returns it. A row
// must not be modified in place, because the table caches it and readers may still hold it.
func update[V any, P interface {
	*V
	proto.Message
}](tx *state.Tx, t *table.Table[V], row P, change func(P)) P {
	next := proto.CloneOf(row)
	change(next)
	t.Put(tx, next)
	return next
}
