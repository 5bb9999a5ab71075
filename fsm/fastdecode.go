package fsm

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Every node decodes every entry, and most commands are plain Writes of clients. This file decodes
// them by hand, with half the allocations of protobuf. A command with any other field falls back to
// protobuf, so a new field needs no change here. FuzzUnmarshalEntry compares the two.

// decodedWrite holds a Write with up to one change in one allocation.
type decodedWrite struct {
	cmd     wire.Command
	kind    wire.Command_Write
	write   wire.Write
	origin  wire.Write_Client
	client  wire.ClientOrigin
	owner   wire.Owner
	reply   wire.Reply
	change  wire.Change
	changes [1]*wire.Change
}

// writeField is the field number of a Write in a Command.
const writeField = 10

// unmarshalEntry has the same result as proto.Unmarshal.
func unmarshalEntry(b []byte) (*wire.Entry, error) {
	e := &wire.Entry{}
	ok := wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		switch num {
		case 1:
			e.TimeUs = v
		case 2:
			e.WallUs = int64(v)
		default:
			return false
		}
		return true
	}, func(num protowire.Number, v []byte) bool {
		if num != 3 {
			return false
		}
		c := decodePlainWrite(v)
		if c == nil {
			if c = new(wire.Command); proto.Unmarshal(v, c) != nil {
				return false
			}
		}
		e.Commands = append(e.Commands, c)
		return true
	})
	if ok {
		return e, nil
	}
	return e, proto.Unmarshal(b, e)
}

// decodePlainWrite decodes a command, or returns nil if protobuf must decode it. The command does
// not alias b.
func decodePlainWrite(b []byte) *wire.Command {
	body, ok := wire.SingleField(b, writeField)
	if !ok {
		return nil
	}
	c := new(decodedWrite)
	if !wire.ScanFields(body, c.setNumber, c.setBytes) {
		return nil
	}
	c.kind.Write, c.cmd.Kind = &c.write, &c.kind
	return &c.cmd
}

func (c *decodedWrite) setNumber(num protowire.Number, v uint64) bool {
	w := &c.write
	switch num {
	case 2:
		w.Epoch = v
	case 12:
		w.Digest = v
	case 13:
		w.Seen = v
	case 14:
		w.Follows = v != 0
	default:
		return false
	}
	return true
}

func (c *decodedWrite) setBytes(num protowire.Number, v []byte) bool {
	w := &c.write
	switch num {
	case 1:
		w.Session = string(v)
		return utf8.Valid(v)
	case 3:
		w.Owner = &c.owner
		return decodeOwner(v, w.Owner)
	case 4:
		c.origin.Client, w.Origin = &c.client, &c.origin
		return decodeClient(v, &c.client)
	case 8:
		change := &c.change
		if w.Changes == nil {
			w.Changes = c.changes[:0]
		} else {
			change = new(wire.Change)
		}
		w.Changes = append(w.Changes, change)
		return decodeChange(v, change)
	case 10:
		w.Reply = &c.reply
		return decodeReply(v, w.Reply)
	}
	return false
}

func decodeOwner(b []byte, o *wire.Owner) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		o.Incarnation = v
		return num == 2
	}, func(num protowire.Number, v []byte) bool {
		o.Worker = string(v)
		return num == 1 && utf8.Valid(v)
	})
}

func decodeClient(b []byte, c *wire.ClientOrigin) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		switch num {
		case 2:
			c.Seq = v
		case 3:
			c.Prev = v
		case 4:
			c.Ack = v
		case 5:
			c.PushAck = v
		}
		return 2 <= num && num <= 5
	}, func(num protowire.Number, v []byte) bool {
		c.Instance = cloneBytes(v)
		return num == 1
	})
}

func decodeChange(b []byte, c *wire.Change) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		c.Delete = v != 0
		return num == 3
	}, func(num protowire.Number, v []byte) bool {
		if num == 1 {
			c.Key = string(v)
			return utf8.Valid(v)
		}
		c.Value = cloneBytes(v)
		return num == 2
	})
}

func decodeReply(b []byte, r *wire.Reply) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		r.Seq = v
		return num == 1
	}, func(num protowire.Number, v []byte) bool {
		r.Payload = cloneBytes(v)
		return num == 4
	})
}

// cloneBytes copies b. Like protobuf, it returns nil if b is empty.
func cloneBytes(b []byte) []byte { return append([]byte(nil), b...) }
