package store

import (
	"fmt"
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// properties says when a command is accepted, and who must learn of it. A declaration states all of them.
type properties struct {
	// level is the feature level that has introduced the command. A node does not propose it in a cluster of a lower level.
	level uint32
	// init says whether the command needs InitCluster. If so, it is refused with NOT_INITIALISED before that.
	init initRule
	// firstCell reports whether only the first cell accepts the command. Other cells refuse it with OTHER_CELL.
	firstCell func(c *wire.Command) bool
	// waits reports whether the command is refused with RETRY, because this cell or another cell that it concerns is
	// recovering (C10).
	waits func(cells Cells, c *wire.Command) bool
	// followers reports whether other nodes act on the command when they apply it, so that they must learn of its commit at
	// once. All other commands matter only to their proposer, which gets the leader's result. forwarded is set if the
	// proposer is a follower.
	followers func(c *wire.Command, forwarded bool) bool
}

type initRule int

const (
	afterInit initRule = iota + 1
	beforeInit
)

// The usual values of the other properties.

func anyCell(*wire.Command) bool       { return false }
func firstCellOnly(*wire.Command) bool { return true }

func runsInRecovery(Cells, *wire.Command) bool           { return false }
func waitsForRecovery(cells Cells, _ *wire.Command) bool { return cells.Recovering() }

func followersLag(*wire.Command, bool) bool   { return false }
func followersAwait(*wire.Command, bool) bool { return true }

// command is the declaration of one kind of command.
type command struct {
	properties
	name  protoreflect.Name
	apply func(tx *state.Tx, c *wire.Command, res *wire.Result)
}

// commands holds the declarations by the type of Command.Kind.
var commands = map[reflect.Type]*command{}

// declare declares the command with the message M, which get returns from a Command. apply fills in res, which starts
// with the code OK and the command's position. It must change nothing if it sets another code (P8).
func declare[M proto.Message](get func(*wire.Command) M, apply func(tx *state.Tx, c M, res *wire.Result), p properties) {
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

// declarationOf returns nil for a command that this build does not know.
func declarationOf(c *wire.Command) *command { return commands[reflect.TypeOf(c.GetKind())] }

// CanApply reports whether this build can apply c. For RaiseLevel, the build must also support the new level.
func CanApply(c *wire.Command) bool {
	return declarationOf(c) != nil && c.GetRaiseLevel().GetLevel() <= wire.FeatureLevel
}

// CheckLevel returns UPGRADE_NOT_FINAL if a cluster of the given feature level must not write a command, or one of its fields.
func CheckLevel(c *wire.Command, level uint32) error {
	if d := declarationOf(c); d != nil && d.level > max(level, 1) {
		return wire.ErrNeedsLevel(d.name, d.level, level)
	}
	return wire.CheckLevel(c, level)
}

// FollowersAwait reports whether followers must learn of a command's commit at once. forwarded is set if a follower has
// proposed it.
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

// validLabel reports whether v is acceptable as an id or nonce.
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

// update replaces a row of a cached table by a changed copy, and returns the copy. Readers may still hold the row.
func update[V any, P interface {
	*V
	proto.Message
}](tx *state.Tx, t *table.Table[V], row P, change func(P)) P {
	next := proto.CloneOf(row)
	change(next)
	t.Put(tx, next)
	return next
}
