package fsm

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// entryVersion is the first byte of every log entry. Version 1: a wire.Entry
	// in protobuf follows.
	entryVersion = 1
	// EntryBytesMax bounds an encoded entry. Commands are batched up to
	// wire.EntryBytesMax, but a single larger command gets an entry of its own. The
	// largest Write (a whole state, a full outbox and the largest reply) fits.
	EntryBytesMax = 4 << 20
)

// EncodeEntry encodes an entry for the log. It rejects every entry that DecodeEntry
// would reject, because such an entry would stop all replicas (S5).
func EncodeEntry(e *wire.Entry) ([]byte, error) {
	if err := checkEntry(e); err != nil {
		return nil, err
	}
	b := make([]byte, 1, 1+proto.Size(e))
	b[0] = entryVersion
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, e)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the entry cannot be encoded: %v", err)
	}
	if len(b) > EntryBytesMax {
		return nil, wire.Errorf(wire.Code_FRAME_TOO_LARGE,
			"the entry has %d bytes, at most %d fit: send a smaller request", len(b), EntryBytesMax)
	}
	items := itemsMax
	if err := entrySchema.validate(b[1:], &items); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the entry would not be readable: %v", err)
	}
	return b, nil
}

// DecodeEntry decodes a log entry. It rejects other versions, unknown fields and
// commands, and sizes out of bounds, and allocates at most a bounded multiple of
// len(b). The entry does not alias b. Errors are *wire.Error with WRONG_VERSION,
// FRAME_TOO_LARGE or BAD_REQUEST.
func DecodeEntry(b []byte) (*wire.Entry, error) {
	switch {
	case len(b) == 0:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the entry is empty")
	case b[0] != entryVersion:
		return nil, wire.Errorf(wire.Code_WRONG_VERSION, "the entry has format %d, this build reads %d", b[0], entryVersion)
	case len(b) > EntryBytesMax:
		return nil, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "the entry has %d bytes, at most %d are valid", len(b), EntryBytesMax)
	}
	e, err := unmarshalEntry(b[1:])
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the entry is unreadable: %v", err)
	}
	if err := checkEntry(e); err != nil {
		return nil, err
	}
	return e, nil
}

// EntryTime returns the log time of an encoded entry without decoding its commands. It reports
// false if the entry has none.
func EntryTime(b []byte) (us uint64, ok bool) {
	const timeField = 1 // field number of the log time in wire.Entry; it is encoded first
	if len(b) == 0 || b[0] != entryVersion {
		return 0, false
	}
	field, kind, n := protowire.ConsumeTag(b[1:])
	if n < 0 || field != timeField || kind != protowire.VarintType {
		return 0, false
	}
	us, n = protowire.ConsumeVarint(b[1+n:])
	return us, n > 0
}

// checkEntry checks the preconditions of store.Apply: the number of commands, that each is known, and that none begins a
// cluster below wire.OldestLevel.
func checkEntry(e *wire.Entry) error {
	if n := len(e.GetCommands()); n > wire.EntryCommandsMax {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the entry has %d commands, at most %d are valid", n, wire.EntryCommandsMax)
	}
	for i, c := range e.GetCommands() {
		if !store.CanApply(c) {
			return fmt.Errorf("command %d: %w", i,
				wire.Errorf(wire.Code_BAD_REQUEST, "unknown kind of command: written by a newer version?"))
		}
		if err := wire.CheckOldestLevel("the start of the log", c.GetInitCluster().GetFeatureLevel()); err != nil {
			return err
		}
	}
	return nil
}
