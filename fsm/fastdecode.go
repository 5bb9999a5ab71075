package fsm

import (
	"sync/atomic"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Every node decodes every entry, and most commands are plain Writes of clients and nodes, or saves of logins. The files
// fastdecode*.go decode them by hand, with half the allocations of protobuf, and without a pass for the schema. A command
// with any other field falls back to both, so a new field needs no change here. FuzzUnmarshalEntry compares the two ways.

// decodedWrite holds a Write with up to one change in one allocation.
type decodedWrite struct {
	cmd     wire.Command
	kind    wire.Command_Write
	write   wire.Write
	origin  wire.Write_Client
	client  wire.ClientOrigin
	node    decodedNode
	owner   wire.Owner
	reply   wire.Reply
	change  wire.Change
	changes [1]*wire.Change
}

// decodedNode holds the origin of a node's call.
type decodedNode struct {
	origin wire.Write_Node
	node   wire.NodeOrigin
	caller wire.Owner
	record wire.KeyedCall
}

const (
	commandsField  = 3   // of an Entry
	writeField     = 10  // of a Command
	saveLoginField = 700 // of a Command
)

// unmarshalEntry has the same result as unmarshalValid.
func unmarshalEntry(b []byte) (*wire.Entry, error) {
	// A field takes at least two bytes, so only a larger entry can have too many.
	if len(b) <= 2*itemsMax {
		if e, ok := scanEntry(b); ok {
			return e, nil
		}
	}
	e := &wire.Entry{}
	return e, unmarshalValid(b, entrySchema, e)
}

// unmarshalValid checks b against the schema of m, and then lets protobuf decode it.
func unmarshalValid(b []byte, s *schema, m proto.Message) error {
	items := itemsMax
	if err := s.validate(b, &items); err != nil {
		return err
	}
	return proto.Unmarshal(b, m)
}

// scanEntry decodes an entry, or reports false if it is invalid or has a further field.
func scanEntry(b []byte) (*wire.Entry, bool) {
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
		if num != commandsField {
			return false
		}
		c := decodePlainWrite(v)
		if c == nil {
			c = decodePlainSave(v)
		}
		if c == nil {
			c = new(wire.Command)
			if unmarshalValid(v, entrySchema.fields[commandsField].child, c) != nil {
				return false
			}
		}
		e.Commands = append(e.Commands, c)
		return true
	})
	return e, ok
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
		isFirst := w.Origin == nil // protobuf has rules for a repeated origin
		c.origin.Client, w.Origin = &c.client, &c.origin
		return isFirst && decodeClient(v, &c.client)
	case 5:
		isFirst := w.Origin == nil
		n := &c.node
		n.origin.Node, w.Origin = &n.node, &n.origin
		return isFirst && wire.ScanFields(v, n.setNumber, n.setBytes)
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

func (n *decodedNode) setNumber(num protowire.Number, v uint64) bool {
	switch num {
	case 2:
		n.node.Seq = v
	case 3:
		n.node.Ack = v
	case 5:
		n.node.Renew = v != 0
	default:
		return false
	}
	return true
}

func (n *decodedNode) setBytes(num protowire.Number, v []byte) bool {
	switch num {
	case 1:
		n.node.Caller = &n.caller
		return decodeOwner(v, &n.caller)
	case 4:
		n.node.Record = &n.record
		return decodeKeyedCall(v, &n.record)
	}
	return false
}

func decodeKeyedCall(b []byte, k *wire.KeyedCall) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		switch num {
		case 1:
			k.KeyHigh = v
		case 2:
			k.KeyLow = v
		case 3:
			k.Share = v
		case 4:
			k.Digest = v
		case 5:
			k.Secret = v
		}
		return 1 <= num && num <= 5
	}, func(protowire.Number, []byte) bool { return false })
}

func decodeOwner(b []byte, o *wire.Owner) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		o.Incarnation = v
		return num == 2
	}, func(num protowire.Number, v []byte) bool {
		o.Worker = commonName(v)
		return num == 1 && utf8.Valid(v)
	})
}

// commonNames holds recent ids of workers and names of API tokens by their hash. Each command names one or two of the few that
// there are.
var commonNames [256]atomic.Pointer[string]

// commonName returns string(b), usually without an allocation.
func commonName(b []byte) string {
	slot := &commonNames[xxhash.Sum64(b)%uint64(len(commonNames))]
	if id := slot.Load(); id != nil && *id == string(b) {
		return *id
	}
	id := string(b)
	slot.Store(&id)
	return id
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
