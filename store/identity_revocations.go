package store

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// The revocations that name no session are settings, but too many for the first cell's record, which has only
// their sum. A cell whose sum differs compares the sums of buckets with another cell, and copies the differing
// buckets. Copies never lapse by themselves: they end when the first cell's records do.
//
// Invariant: the version of the copied ranges only rises. So a delayed range cannot lift a later revocation (P7).

const (
	// A bucket holds the identities whose places have the same highest bucketBits.
	bucketBits        = 10
	revocationBuckets = 1 << bucketBits
	placesInBucket    = 1 << (64 - bucketBits)
	// rangesMax and rangeRecordsMax bound one command, to about 1 MiB (S6).
	rangesMax       = 32
	rangeRecordsMax = 4096
)

// identityRevocations indexes the revocations that name no session. It derives from Store.revocations.
type identityRevocations struct {
	byPlace *btree.BTreeG[placedRevocation]
	buckets [revocationBuckets]uint64 // the xor of the digests in each bucket
	sum     uint64                    // the xor of all digests
}

type placedRevocation struct {
	place    uint64
	identity string
	issuedUS int64
}

func newIdentityRevocations() identityRevocations {
	return identityRevocations{byPlace: btree.NewBTreeGOptions(func(a, b placedRevocation) bool {
		return cmp.Or(cmp.Compare(a.place, b.place), cmp.Compare(a.identity, b.identity)) < 0
	}, btree.Options{NoLocks: true})}
}

// hashIdentity returns an identity's place if issuedUS is 0, and otherwise the digest of its revocation. The
// hash is cryptographic, because users may choose their identities.
func hashIdentity(identity string, issuedUS int64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(identity), uint64(issuedUS)))
	return binary.BigEndian.Uint64(sum[:])
}

// toggle adds v to the index, or removes it if it is there.
func (x *identityRevocations) toggle(v *revocation) {
	if v.session != "" {
		return
	}
	placed, digest := placedRevocation{hashIdentity(v.identity, 0), v.identity, v.issuedUS}, hashIdentity(v.identity, v.issuedUS)
	if _, found := x.byPlace.Delete(placed); !found {
		x.byPlace.Set(placed)
	}
	x.buckets[placed.place/placesInBucket] ^= digest
	x.sum ^= digest
}

// read returns the records at the places from first to last. After limit records it ends the range early.
func (x *identityRevocations) read(first, last uint64, limit int) *wire.RevocationRange {
	r, previous := &wire.RevocationRange{First: first, Last: last}, first
	x.byPlace.Ascend(placedRevocation{place: first}, func(v placedRevocation) bool {
		if v.place <= last && v.place != previous && len(r.Revocations) >= limit {
			r.Last = previous
		}
		if previous = v.place; v.place <= r.Last {
			r.Revocations = append(r.Revocations, &wire.Revocation{Identity: v.identity, IssuedUs: v.issuedUS})
		}
		return v.place <= r.Last
	})
	return r
}

// HasRevocationsOfRoster reports whether this cell has the revocations of identities that the first cell had
// at the version of its record in the roster.
func (c Cells) HasRevocationsOfRoster() bool {
	settings := c.s.cells.roster.records[wire.FirstCell].GetSettings()
	return settings == nil || settings.GetRevocationsSum() == c.s.identityRevocations.sum
}

// RevocationSums returns the argument for RevocationsDifferingFrom in another cell.
func (c Cells) RevocationSums() []uint64 { return slices.Clone(c.s.identityRevocations.buckets[:]) }

// RevocationsDifferingFrom returns a command for the cell that has the given sums. It has the first differing
// ranges at or after the place from, and no range if none differs. It is nil if the sums are malformed, or
// without HasRevocationsOfRoster.
func (c Cells) RevocationsDifferingFrom(sums []uint64, from uint64) *wire.CopyRoster {
	if len(sums) != revocationBuckets || !c.HasRevocationsOfRoster() {
		return nil
	}
	x, room := &c.s.identityRevocations, rangeRecordsMax
	out := &wire.CopyRoster{RevocationsVersion: c.Record(wire.FirstCell).GetVersion()}
	for b := from / placesInBucket; b < revocationBuckets && len(out.Revocations) < rangesMax && room > 0; b++ {
		if first := b * placesInBucket; sums[b] != x.buckets[b] {
			r := x.read(max(first, from), first+(placesInBucket-1), room)
			out.Revocations, room = append(out.Revocations, r), room-len(r.Revocations)
		}
	}
	return out
}

func isValidRevocationRange(r *wire.RevocationRange) bool {
	return !slices.ContainsFunc(r.GetRevocations(), func(v *wire.Revocation) bool {
		place := hashIdentity(v.GetIdentity(), 0)
		return v.GetIdentity() == "" || len(v.GetIdentity()) > wire.IdentityBytesMax || v.GetIssuedUs() <= 0 || place < r.GetFirst() || place > r.GetLast()
	})
}

// copyRevocations applies the ranges of a CopyRoster that has no records.
func (s *Store) copyRevocations(c *wire.CopyRoster, res *wire.Result) {
	switch {
	case s.cells.id() == wire.FirstCell || len(c.GetRecords()) > 0 ||
		slices.ContainsFunc(c.GetRevocations(), func(r *wire.RevocationRange) bool { return !isValidRevocationRange(r) }):
		res.Code = wire.Code_BAD_REQUEST
	case c.GetRevocationsVersion() < s.cells.row.GetRevocationsVersion():
		res.Code = wire.Code_RETRY
	default:
		s.updateCellRow(func(row *wire.CellRow) { row.RevocationsVersion = c.GetRevocationsVersion() })
		for _, r := range c.GetRevocations() {
			s.replaceRevocations(r)
		}
	}
}

func (s *Store) replaceRevocations(r *wire.RevocationRange) {
	wanted := map[string]int64{}
	for _, v := range r.GetRevocations() {
		wanted[v.GetIdentity()] = v.GetIssuedUs()
	}
	for _, old := range s.identityRevocations.read(r.GetFirst(), r.GetLast(), s.revocations.Len()).GetRevocations() {
		if wanted[old.GetIdentity()] == old.GetIssuedUs() {
			delete(wanted, old.GetIdentity())
		} else {
			s.liftRevocation("", old.GetIdentity())
		}
	}
	for _, v := range r.GetRevocations() {
		if issuedUS, missing := wanted[v.GetIdentity()]; missing {
			s.mergeRevocation(&revocation{identity: v.GetIdentity(), issuedUS: issuedUS}, 0)
		}
	}
}
