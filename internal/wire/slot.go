package wire

import (
	"regexp"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// Limits of cells. They are part of the log format.
const (
	// Slots is the number of slots, by which cells share the sessions.
	Slots = 4096
	// CellsMax bounds the cells of a cluster.
	CellsMax = 256
	// FirstCell is the id of the cell that a cluster begins with, and FirstCellName is its name.
	FirstCell     = 0
	FirstCellName = "first"
	// ParcelBytesMax bounds the parcel of a session that moves to another cell, which has the session's waiting
	// messages. A session with more messages stays where it is until they are delivered.
	ParcelBytesMax = 3 << 20
	// BatchMessagesMax and BatchBytesMax bound the messages that one command carries to another cell. The last
	// message may exceed BatchBytesMax.
	BatchMessagesMax = 512
	BatchBytesMax    = 1 << 20
)

// SlotOf returns the slot of a session id, from 0 to Slots-1. If the id has a non-empty part between its
// first "{" and the next "}", only that part counts, as in the Redis Cluster specification. Sessions that share
// this part are in the same cell, except while their slot moves.
func SlotOf(session string) uint32 {
	if _, rest, ok := strings.Cut(session, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			session = tag
		}
	}
	return uint32(xxhash.Sum64String(session) % Slots)
}

// SessionHash returns a hash of a session id that is not 0, and whose remainder modulo Slots is the id's slot.
func SessionHash(session string) uint64 {
	return xxhash.Sum64String(session)/Slots*Slots | 1<<63 | uint64(SlotOf(session))
}

// UniquePosition returns a number for a position in a cell's log that no position of another cell has, for the
// tokens of attempts. In the first cell it is the position. The cells' ranges begin at multiples of 2^64 divided by
// the golden ratio, which lie far apart (Knuth, The Art of Computer Programming, volume 3, section 6.4).
func UniquePosition(cell uint32, position uint64) uint64 {
	return position + uint64(cell)*0x9e3779b97f4a7c15
}

// Contains reports whether the handoff includes a slot. h may be nil.
func (h *Handoff) Contains(slot uint32) bool {
	return slot >= h.GetFirst() && slot-h.GetFirst() < h.GetCount()
}

// SlotCount returns the number of slots that the cell has, including those that it is handing off.
func (r *CellRecord) SlotCount() (n int) {
	for _, slots := range r.GetSlots() {
		n += int(slots.GetCount())
	}
	return n
}

// Member returns the cell with the given id, or nil.
func (l *CellList) Member(id uint32) *CellMember {
	for _, m := range l.GetMembers() {
		if m.GetId() == id {
			return m
		}
	}
	return nil
}

// HasRemoved reports whether the cell with the given id has been removed.
func (l *CellList) HasRemoved(id uint32) bool { return id < l.GetNextId() && l.Member(id) == nil }

var cellNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

// CheckCellName returns BAD_REQUEST unless a cell may have that name.
func CheckCellName(name string) error {
	if !cellNamePattern.MatchString(name) {
		return Errorf(
			Code_BAD_REQUEST,
			"a cell's name has 1 to 63 lower-case letters, digits and hyphens, and begins with no hyphen: %q is not valid",
			name,
		)
	}
	return nil
}

// Session returns the id of the session that the command names, or "".
func (c *Command) Session() string {
	m := c.ProtoReflect()
	if f := m.WhichOneof(m.Descriptor().Oneofs().ByName("kind")); f != nil {
		if named, ok := m.Get(f).Message().Interface().(interface{ GetSession() string }); ok {
			return named.GetSession()
		}
	}
	return ""
}
