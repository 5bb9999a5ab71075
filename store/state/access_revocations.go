package state

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Revocations holds the revocations of access, ordered by session and identity. An empty session or identity matches
// all. Change the table with Tx.MergeRevocation and Tx.LiftRevocation. It does not count against the disk budget,
// because a full cluster must be able to revoke.
//
// A revocation with an identity outlives its session, because a shared session may be opened again with the same
// secret. A revocation without an identity is removed when the session ends or its secret is replaced.
var Revocations = table.Declare(&table.Table[wire.Revocation]{
	ID: 76, Name: "revocations", Code: table.Message[wire.Revocation],
	Key: func(k table.Key, v *wire.Revocation) table.Key { return k.Text(v.GetSession()).Tail(v.GetIdentity()) },
	Expiry: &table.Expiry[wire.Revocation]{
		At: func(v *wire.Revocation) *uint64 { return &v.UntilUs }, Prompt: true,
		Removed: func(w table.Writable, v *wire.Revocation) { w.(*Tx).noteRevocation(v) },
	},
	Indexes: []*table.Index[wire.Revocation]{revocationsByPlace}, Sums: []*table.Sum[wire.Revocation]{revocationsInBucket, allRevocations},
})

// Revocation returns the revocation that has exactly the given session and identity, either of which may be empty, or
// nil. To check a client's access, use Revoked.
func (r *Reader) Revocation(session, identity string) *wire.Revocation {
	return revocationOf(r, session, identity)
}

func revocationOf(r table.Readable, session, identity string) *wire.Revocation {
	return Revocations.Get(r, table.NewKey().Text(session).Tail(identity))
}

// Revoked reports whether credentials of identity, issued at the Unix time issuedUS, are revoked for a session.
// Credentials of unknown age have issuedUS 0.
func (r *Reader) Revoked(session, identity string, issuedUS int64) bool {
	covers := func(v *wire.Revocation) bool { return v != nil && issuedUS <= v.GetIssuedUs() }
	if r.RevocationCount() == 0 {
		return false
	}
	return covers(r.Revocation(session, "")) || covers(r.Revocation("", identity)) || covers(r.Revocation(session, identity))
}

// Revocations returns a page of up to limit revocations, ordered by session and then by identity. The page begins after
// the given session and identity. Pass two empty strings for the first page.
func (r *Reader) Revocations(session, identity string, limit int) (list []*wire.Revocation) {
	for v := range Revocations.Scan(r, table.Range{From: table.NewKey().Text(session).Tail(identity).Next()}) {
		if list = append(list, v); len(list) >= limit {
			break
		}
	}
	return list
}

// SessionRevocations returns the revocations that name the given session, ordered by identity.
func (r *Reader) SessionRevocations(session string) []*wire.Revocation {
	return slices.Collect(Revocations.Scan(r, table.Range{Prefix: table.NewKey().Text(session)}))
}

// RevocationCount returns the number of revocation records.
func (r *Reader) RevocationCount() int { return int(allRevocations.Get(r, nil)[0]) }

// MergeRevocation stores a copy of the revocation v that lasts until the log time untilUS, or for ever if untilUS is 0.
// If a revocation of the same session and identity exists, the stored one gets the later end and the later IssuedUs of
// the two, so that no revocation is ever weakened.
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

// LiftRevocation deletes the revocation that has exactly the given session and identity, and reports whether it
// existed.
func (tx *Tx) LiftRevocation(session, identity string) bool {
	old := Revocations.Delete(tx, &wire.Revocation{Session: session, Identity: identity})
	if old != nil {
		tx.noteRevocation(old)
	}
	return old != nil
}

// LiftRevocationsOf deletes the revocations that name a session for whose id match returns true.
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

// A revocation without a session applies to an identity in the whole cluster. It is made in the first cell, and all
// other cells must copy it. There may be too many to publish with the other settings, so the first cell publishes only
// a checksum. A cell whose own checksum differs compares the checksums of 1,024 buckets with another cell, and copies
// the buckets that differ. The copies have no expiry of their own: they are removed in the same way, once the first
// cell's revocation is gone.

const (
	// bucketBits is the number of high bits of an identity's hash (see PlaceOf) that select its bucket. Cells compare
	// their revocations bucket by bucket.
	bucketBits        = 10
	revocationBuckets = 1 << bucketBits
	placesInBucket    = 1 << (64 - bucketBits)
	// rangesMax and rangeRecordsMax bound the ranges and the revocations that one command copies to another cell, so
	// that it takes about 1 MiB at most (S6).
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
	// allRevocations has two totals: the number of all revocations, and the sum of digestOf over them, which is the
	// checksum that cells compare.
	allRevocations = &table.Sum[wire.Revocation]{ID: 79, Term: func(k table.Key, v *wire.Revocation) (table.Key, table.Counts) {
		return k, table.Counts{1, digestOf(v)}
	}}
)

// hashIdentity hashes an identity together with a time. The hash is cryptographic, because users may choose their
// identities, and must not be able to make checksums collide.
func hashIdentity(identity string, issuedUS int64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(identity), uint64(issuedUS)))
	return binary.BigEndian.Uint64(sum[:])
}

// PlaceOf returns an identity's place: a hash by which the revocations of identities are ordered and divided into
// ranges when cells compare and copy them.
func PlaceOf(identity string) uint64 { return hashIdentity(identity, 0) }

// digestOf returns what a revocation adds to the checksums that cells compare. It is 0 for a revocation that names a
// session, because only those without a session are copied to all cells.
func digestOf(v *wire.Revocation) int64 {
	if v.GetSession() != "" {
		return 0
	}
	return int64(hashIdentity(v.GetIdentity(), v.GetIssuedUs()))
}

func (r *Reader) revocationsSum() uint64 { return uint64(allRevocations.Get(r, nil)[1]) }

// RevocationRange returns the revocations without a session whose identities have a hash (see PlaceOf) from first to
// last, inclusive. After about limit revocations it stops, and lowers the result's Last to the last hash that it has
// covered.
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

// HasRevocationsOfRoster reports whether this cell has copied all revocations of identities that apply in the whole
// cluster. It compares their checksum with the latest one that it has received from the first cell.
func (c Cells) HasRevocationsOfRoster() bool {
	settings := c.Copy(wire.FirstCell).GetSettings()
	return settings == nil || settings.GetRevocationsSum() == c.r.revocationsSum()
}

// RevocationSums returns a checksum for each bucket of this cell's revocations of identities. Another cell passes them
// to RevocationsDifferingFrom, to find out which revocations this cell must copy.
func (c Cells) RevocationSums() []uint64 {
	sums := make([]uint64, revocationBuckets)
	for key, n := range revocationsInBucket.Scan(c.r, table.Range{}) {
		bucket, _ := key.CutUint()
		sums[bucket] = uint64(n[0])
	}
	return sums
}

// RevocationsDifferingFrom compares this cell's revocations of identities with those of another cell, given that cell's
// RevocationSums. It returns a command for the other cell with the contents of the first buckets that differ, beginning
// at the hash given in from (see PlaceOf). The command has no ranges if none differs. The result is nil if the sums are
// malformed, or if this cell's own revocations are not up to date.
func (c Cells) RevocationsDifferingFrom(sums []uint64, from uint64) *wire.CopyRoster {
	if len(sums) != revocationBuckets || !c.HasRevocationsOfRoster() {
		return nil
	}
	own, spare := c.RevocationSums(), rangeRecordsMax
	out := &wire.CopyRoster{RevocationsVersion: c.Record(wire.FirstCell).GetVersion()}
	for b := from / placesInBucket; b < revocationBuckets && len(out.Revocations) < rangesMax && spare > 0; b++ {
		first := b * placesInBucket
		if sums[b] != own[b] {
			r := c.r.RevocationRange(max(first, from), first+(placesInBucket-1), spare)
			out.Revocations, spare = append(out.Revocations, r), spare-len(r.Revocations)
		}
	}
	return out
}
