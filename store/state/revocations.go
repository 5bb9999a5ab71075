package state

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Revocations holds the records of Revoke, by session and identity. An empty session or identity matches all. Change it
// with Tx.MergeRevocation and Tx.LiftRevocation. It is not charged to the byte budget: a full cluster must be able to revoke.
//
// A record with an identity outlives its session, because a shared session may be opened again with the same secret. A
// record without an identity is removed when the session ends or its secret is replaced.
var Revocations = table.Declare(&table.Table[wire.Revocation]{
	ID: 76, Name: "revocations", Code: table.Message[wire.Revocation],
	Key: func(k table.Key, v *wire.Revocation) table.Key { return k.Text(v.GetSession()).Tail(v.GetIdentity()) },
	Expiry: &table.Expiry[wire.Revocation]{
		At: func(v *wire.Revocation) *uint64 { return &v.UntilUs }, Prompt: true,
		Removed: func(w table.Writable, v *wire.Revocation) { w.(*Tx).noteRevocation(v) },
	},
	Indexes: []*table.Index[wire.Revocation]{revocationsByPlace}, Sums: []*table.Sum[wire.Revocation]{revocationsInBucket, allRevocations},
})

// Revocation returns the record of a session and an identity, or nil.
func (r *Reader) Revocation(session, identity string) *wire.Revocation {
	return Revocations.Get(r, table.NewKey().Text(session).Tail(identity))
}

// Revoked reports whether credentials of identity, issued at the Unix time issuedUS, are revoked for a session.
// Credentials of unknown age have issuedUS 0.
func (r *Reader) Revoked(session, identity string, issuedUS int64) bool {
	covers := func(v *wire.Revocation) bool { return v != nil && issuedUS <= v.GetIssuedUs() }
	return r.RevocationCount() > 0 &&
		(covers(r.Revocation(session, "")) || covers(r.Revocation("", identity)) || covers(r.Revocation(session, identity)))
}

// Revocations returns up to limit records that follow the record of session and identity, ordered by session and then by
// identity. Two empty strings come before all records.
func (r *Reader) Revocations(session, identity string, limit int) (list []*wire.Revocation) {
	for v := range Revocations.Scan(r, table.Range{From: table.NewKey().Text(session).Tail(identity).Next()}) {
		if list = append(list, v); len(list) >= limit {
			break
		}
	}
	return list
}

// SessionRevocations returns the records that name a session, ordered by identity.
func (r *Reader) SessionRevocations(session string) []*wire.Revocation {
	return slices.Collect(Revocations.Scan(r, table.Range{Prefix: table.NewKey().Text(session)}))
}

// RevocationCount returns the number of revocation records.
func (r *Reader) RevocationCount() int { return int(allRevocations.Get(r, nil)[0]) }

// MergeRevocation adds a copy of v that lasts until the log time untilUS, or for ever if that is 0. It never weakens an
// existing record.
func (tx *Tx) MergeRevocation(v *wire.Revocation, untilUS uint64) {
	v = &wire.Revocation{Session: v.GetSession(), Identity: v.GetIdentity(), IssuedUs: v.GetIssuedUs(), UntilUs: untilUS, By: v.GetBy()}
	if old := tx.Revocation(v.Session, v.Identity); old != nil {
		v.IssuedUs = max(v.IssuedUs, old.IssuedUs)
		if old.UntilUs == 0 || v.UntilUs != 0 && v.UntilUs < old.UntilUs {
			v.UntilUs = old.UntilUs
		}
	}
	Revocations.Put(tx, v)
	tx.noteRevocation(v)
	tx.Emit(Event{Kind: EventAccess, Session: v.Session, Identity: v.Identity})
}

// LiftRevocation removes a record, and reports whether it existed.
func (tx *Tx) LiftRevocation(session, identity string) bool {
	old := Revocations.Delete(tx, &wire.Revocation{Session: session, Identity: identity})
	if old != nil {
		tx.noteRevocation(old)
	}
	return old != nil
}

// LiftRevocationsOf removes the records of all sessions for which match is true.
func (tx *Tx) LiftRevocationsOf(match func(session string) bool) {
	for _, v := range slices.Collect(Revocations.Scan(tx, table.Range{From: table.NewKey().Text(" ")})) { // no id begins lower
		if match(v.Session) {
			Revocations.Delete(tx, v)
		}
	}
}

func (tx *Tx) noteRevocation(v *wire.Revocation) {
	tx.revocationsChanged = tx.revocationsChanged || v.GetSession() == ""
}

// The revocations that name no session are settings, but too many for the first cell's record, which has only their sum.
// A cell whose sum differs compares the sums of buckets with another cell, and copies the differing buckets. Copies never
// lapse by themselves: they end when the first cell's records do.

const (
	// A bucket holds the identities whose places have the same highest bucketBits.
	bucketBits        = 10
	revocationBuckets = 1 << bucketBits
	placesInBucket    = 1 << (64 - bucketBits)
	// rangesMax and rangeRecordsMax bound one command, to about 1 MiB (S6).
	rangesMax       = 32
	rangeRecordsMax = 4096
)

var (
	revocationsByPlace = &table.Index[wire.Revocation]{ID: 77, Key: func(k table.Key, v *wire.Revocation) table.Key {
		if v.GetSession() != "" {
			return nil
		}
		return k.Uint(PlaceOf(v.GetIdentity())).Text(v.GetIdentity()).Uint(uint64(v.GetIssuedUs()))
	}}
	revocationsInBucket = &table.Sum[wire.Revocation]{ID: 78, Term: func(k table.Key, v *wire.Revocation) (table.Key, table.Counts) {
		if v.GetSession() != "" {
			return nil, table.Counts{}
		}
		return k.Uint(PlaceOf(v.GetIdentity()) / placesInBucket), table.Counts{digestOf(v)}
	}}
	// allRevocations has the number of all records, and the sum of their digests.
	allRevocations = &table.Sum[wire.Revocation]{ID: 79, Term: func(k table.Key, v *wire.Revocation) (table.Key, table.Counts) {
		return k, table.Counts{1, digestOf(v)}
	}}
)

// hashIdentity is cryptographic, because users may choose their identities.
func hashIdentity(identity string, issuedUS int64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(identity), uint64(issuedUS)))
	return binary.BigEndian.Uint64(sum[:])
}

// PlaceOf returns the hash by which a wire.RevocationRange covers an identity.
func PlaceOf(identity string) uint64 { return hashIdentity(identity, 0) }

// digestOf returns 0 for a revocation that names a session.
func digestOf(v *wire.Revocation) int64 {
	if v.GetSession() != "" {
		return 0
	}
	return int64(hashIdentity(v.GetIdentity(), v.GetIssuedUs()))
}

func (r *Reader) revocationsSum() uint64 { return uint64(allRevocations.Get(r, nil)[1]) }

// RevocationRange returns the records at the places from first to last. After limit records it ends the range early.
func (r *Reader) RevocationRange(first, last uint64, limit int) *wire.RevocationRange {
	out, previous := &wire.RevocationRange{First: first, Last: last}, first
	for key := range revocationsByPlace.Scan(r, table.Range{From: table.NewKey().Uint(first)}) {
		place, key := key.CutUint()
		if place <= last && place != previous && len(out.Revocations) >= limit {
			out.Last = previous
		}
		previous = place
		if place > out.Last {
			break
		}
		identity, key := key.CutText()
		issuedUS, _ := key.CutUint()
		out.Revocations = append(out.Revocations, &wire.Revocation{Identity: identity, IssuedUs: int64(issuedUS)})
	}
	return out
}

// HasRevocationsOfRoster reports whether this cell has the revocations of identities that the first cell had at the
// version of its record in the roster.
func (c Cells) HasRevocationsOfRoster() bool {
	settings := c.Copy(wire.FirstCell).GetSettings()
	return settings == nil || settings.GetRevocationsSum() == c.r.revocationsSum()
}

// RevocationSums returns the argument for RevocationsDifferingFrom in another cell.
func (c Cells) RevocationSums() []uint64 {
	sums := make([]uint64, revocationBuckets)
	for key, n := range revocationsInBucket.Scan(c.r, table.Range{}) {
		bucket, _ := key.CutUint()
		sums[bucket] = uint64(n[0])
	}
	return sums
}

// RevocationsDifferingFrom returns a command for the cell that has the given sums. It has the first differing ranges at or
// after the place from, and no range if none differs. It is nil if the sums are malformed, or without HasRevocationsOfRoster.
func (c Cells) RevocationsDifferingFrom(sums []uint64, from uint64) *wire.CopyRoster {
	if len(sums) != revocationBuckets || !c.HasRevocationsOfRoster() {
		return nil
	}
	own, room := c.RevocationSums(), rangeRecordsMax
	out := &wire.CopyRoster{RevocationsVersion: c.Record(wire.FirstCell).GetVersion()}
	for b := from / placesInBucket; b < revocationBuckets && len(out.Revocations) < rangesMax && room > 0; b++ {
		first := b * placesInBucket
		if sums[b] != own[b] {
			r := c.r.RevocationRange(max(first, from), first+(placesInBucket-1), room)
			out.Revocations, room = append(out.Revocations, r), room-len(r.Revocations)
		}
	}
	return out
}
