package store

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A snapshot of a million sessions is written while the node serves, so session rows
// are encoded directly, without allocating protobuf messages. The output equals
// proto.Marshal of row.proto; TestPackedRowIsTheRow checks that.

// appendSession appends the row as a wire.SessionRow.
func (r *row) appendSession(b []byte) []byte {
	b = appendText(b, 1, r.id)
	b = appendRaw(b, 2, r.secretHash)
	b = appendUint(b, 3, r.ttlUS)
	b = appendUint(b, 4, protowire.EncodeBool(r.shared))
	b = appendRaw(b, 5, r.nonce)
	b = appendUint(b, 6, r.openDeadlineUS)
	b = r.owner.appendProto(b, 7)
	b = appendUint(b, 8, r.epoch)
	for i := range r.attachments {
		var at int
		b, at = openMessage(b, 9)
		b = appendUint(b, 1, r.attachments[i].number)
		b = appendText(b, 2, r.attachments[i].client)
		b = closeMessage(b, at)
	}
	b = appendUint(b, 10, r.attachHigh)
	b = appendUint(b, 11, r.expiresUS)
	for i := range r.state {
		var at int
		b, at = openMessage(b, 12)
		b = appendText(b, 1, r.state[i].key)
		b = appendRaw(b, 2, r.state[i].value)
		b = closeMessage(b, at)
	}
	for i := range r.windows {
		b = r.windows[i].appendProto(b, 13)
	}
	for i := range r.outbox {
		var at int
		b, at = openMessage(b, 14)
		b = appendUint(b, 1, r.outbox[i].seq)
		b = appendRaw(b, 2, r.outbox[i].payload)
		b = closeMessage(b, at)
	}
	b = appendUint(b, 15, r.pushNext)
	b = appendUint(b, 16, r.change)
	for i := range r.history {
		b = r.history[i].appendProto(b, 17)
	}
	b = appendUint(b, 18, r.migration)
	b = appendUint(b, 19, r.bytes)
	b = appendRepeated(b, timersField, r.timers)
	b = appendRepeated(b, membersField, r.members)
	b = appendUint(b, closingField, protowire.EncodeBool(r.closing))
	b = appendText(b, identityField, r.identity)
	b = appendRaw(b, addressField, r.address)
	b = appendRaw(b, suspectsField, r.suspects)
	b = appendUint(b, suspectsNumberField, r.suspectsNumber)
	b = appendUint(b, firstEpochField, r.firstEpoch)
	b = appendUint(b, secretVersionField, r.secretVersion)
	b = appendUint(b, stateVersionField, uint64(r.stateVersion))
	b = appendUint(b, recoveryField, uint64(r.recovery))
	b = appendUint(b, slotGenerationField, r.opened.generation)
	return appendUint(b, slotRecordField, r.opened.record)
}

func appendRepeated[M proto.Message](b []byte, field protowire.Number, list []M) []byte {
	for _, m := range list {
		var at int
		b, at = openMessage(b, field)
		b = closeMessage(appendMessage(b, m), at)
	}
	return b
}

// appendMessage cannot fail, because m was decoded from the log or from a snapshot.
func appendMessage(b []byte, m proto.Message) []byte {
	b, _ = proto.MarshalOptions{}.MarshalAppend(b, m)
	return b
}

// Field numbers of wire.SessionRow. ClientWindow uses identityField too.
const (
	timersField         = 130
	membersField        = 131
	closingField        = 132
	identityField       = 140
	addressField        = 141
	suspectsField       = 150
	suspectsNumberField = 151

	firstEpochField     = 160
	secretVersionField  = 161
	stateVersionField   = 200
	recoveryField       = 600
	slotGenerationField = 601
	slotRecordField     = 602
)

func (o owner) appendProto(b []byte, field protowire.Number) []byte {
	b, at := openMessage(b, field)
	b = appendText(b, 1, o.worker)
	b = appendUint(b, 2, o.incarnation)
	return closeMessage(b, at)
}

func (w *window) appendProto(b []byte, field protowire.Number) []byte {
	b, at := openMessage(b, field)
	b = appendText(b, 1, w.client)
	b = appendUint(b, 2, w.last)
	b = appendUint(b, 3, w.ack)
	for i := range w.replies {
		b = w.replies[i].appendProto(b, 4)
	}
	b = appendUint(b, 5, w.pushAck)
	b = appendUint(b, 6, w.attached)
	b = appendText(b, identityField, w.identity)
	return closeMessage(b, at)
}

func (p *cachedReply) appendProto(b []byte, field protowire.Number) []byte {
	b, cached := openMessage(b, field)
	b, reply := openMessage(b, 1)
	b = appendUint(b, 1, p.seq)
	b = appendInt(b, 2, int64(p.code))
	b = appendText(b, 3, p.message)
	b = appendRaw(b, 4, p.payload)
	b = closeMessage(b, reply)
	b = appendUint(b, 2, p.digest)
	return closeMessage(b, cached)
}

func (c *ownerChange) appendProto(b []byte, field protowire.Number) []byte {
	b, at := openMessage(b, field)
	b = appendUint(b, 1, c.epoch)
	b = c.owner.appendProto(b, 2)
	b = appendText(b, 3, c.from)
	b = appendUint(b, 4, c.index)
	b = appendInt(b, 5, c.wallUS)
	b = appendText(b, 6, c.reason)
	b = appendText(b, 7, c.by)
	b = appendUint(b, 8, c.migration)
	b = appendUint(b, 9, c.pauseUS)
	if c.processEnded {
		b = appendUint(b, 10, 1)
	}
	return closeMessage(b, at)
}

// appendSnapshotRecord appends a wire.SnapshotRecord of the row.
func (r *row) appendSnapshotRecord(b []byte) []byte {
	b, at := openMessage(b, sessionField)
	b = r.appendSession(b)
	return closeMessage(b, at)
}

// sessionField is the field number of SnapshotRecord.session.
var sessionField = (&wire.SnapshotRecord{}).ProtoReflect().Descriptor().Fields().ByName("session").Number()

func appendUint(b []byte, field protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), v)
}

func appendInt(b []byte, field protowire.Number, v int64) []byte {
	return appendUint(b, field, uint64(v))
}

func appendText(b []byte, field protowire.Number, v string) []byte {
	if v == "" {
		return b
	}
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), v)
}

func appendRaw(b []byte, field protowire.Number, v []byte) []byte {
	if len(v) == 0 {
		return b
	}
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), v)
}

// openMessage begins a nested message whose length is not known yet. It reserves one
// byte for the length, which closeMessage extends if necessary.
func openMessage(b []byte, field protowire.Number) (with []byte, at int) {
	b = append(protowire.AppendTag(b, field, protowire.BytesType), 0)
	return b, len(b)
}

func closeMessage(b []byte, at int) []byte {
	n := uint64(len(b) - at)
	more := protowire.SizeVarint(n) - 1
	for range more {
		b = append(b, 0)
	}
	copy(b[at+more:], b[at:len(b)-more])
	protowire.AppendVarint(b[:at-1], n)
	return b
}
