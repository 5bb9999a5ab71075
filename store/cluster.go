package store

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetInitCluster, applyInitCluster,
		properties{level: 4, init: beforeInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetTick, applyTick,
		properties{level: 4, init: beforeInit, firstCell: anyCell, waits: runsInRecovery, followers: isFollowersBarrier})
	declare((*wire.Command).GetSetLease, applySetLease,
		properties{level: 4, init: afterInit, firstCell: firstCellOnly, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetSetLimits, applySetLimits,
		properties{level: 4, init: afterInit, firstCell: firstCellOnly, waits: runsInRecovery, followers: followersAwait})
	declare((*wire.Command).GetRaiseLevel, applyRaiseLevel,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

func applyInitCluster(tx *state.Tx, c *wire.InitCluster, res *wire.Result) {
	switch {
	case len(tx.Cluster().GetClusterId()) != 0:
		res.Code = wire.Code_ALREADY_INITIALISED
		return
	case !validLabel(c.GetClusterId()), c.GetCell() != nil && c.GetCell().GetId() == wire.FirstCell:
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.ClusterId, row.RedisBudget = c.GetClusterId(), cmp.Or(c.GetRedisBudget(), wire.RedisBudgetDefault)
		row.DiskBudget = cmp.Or(c.GetDiskBudget(), wire.DiskBudgetDefault)
		row.FeatureLevel, row.LeaseUs = c.GetFeatureLevel(), state.ClampLease(c.GetLeaseUs())
	})
	if c.GetCell() != nil {
		beginAsCell(tx, c.GetCell())
	}
	tx.Emit(state.Event{Kind: state.EventCluster})
}

// applyTick does nothing: the entry has already advanced log time.
func applyTick(*state.Tx, *wire.Tick, *wire.Result) {}

// isFollowersBarrier reports whether followers must learn at once that a Tick is committed. They must if a follower has
// proposed the Tick, because that follower waits to apply it in order to catch up with the leader.
func isFollowersBarrier(_ *wire.Command, forwarded bool) bool { return forwarded }

func applySetLease(tx *state.Tx, c *wire.SetLease, res *wire.Result) {
	switch us := c.GetLeaseUs(); {
	case us < wire.LeaseUSMin || us > wire.LeaseUSMax:
		res.Code = wire.Code_BAD_REQUEST
	case us == tx.Cluster().GetLeaseUs():
		res.Duplicate = true
	default:
		tx.UpdateCluster(func(row *wire.ClusterRow) { row.LeaseUs = us })
		tx.Emit(state.Event{Kind: state.EventCluster})
	}
}

// applySetLimits changes cluster-wide limits. A budget or quota may be set below current usage; the sessions then
// keep their data but can only shrink.
func applySetLimits(tx *state.Tx, c *wire.SetLimits, res *wire.Result) {
	old, keys := tx.Cluster(), c.GetKeyQuota()
	next := limits{
		cmp.Or(c.GetRedisBudget(), old.GetRedisBudget()), cmp.Or(c.GetDiskBudget(), old.GetDiskBudget()),
		old.GetLeaseUs(), cmp.Or(c.GetItemBytesMax(), old.GetItemBytesMax()), cmp.Or(c.GetEraseWithinUs(), old.GetEraseWithinUs()),
		cmp.Or(c.GetIdentityQuota(), old.GetIdentityQuota()), cmp.Or(c.GetAddressQuota(), old.GetAddressQuota()),
		old.GetTuning().With(c.GetTuning()),
		old.GetAccess().With(c.GetAccess()),
	}
	switch {
	case !namesLimit(c), len(keys.GetPrefix()) > wire.KeyBytesMax:
		res.Code = wire.Code_BAD_REQUEST
	case !isValidEraseWithin(c.GetEraseWithinUs()), next.tuning.Check() != nil:
		res.Code = wire.Code_BAD_REQUEST
	case isMakerOutdated(tx, c.GetMaker()):
		res.Code = wire.Code_RETRY
	case keys != nil && !tx.Keyspace().SetQuota(keys):
		res.Code = wire.Code_TOO_MANY
	case !next.set(tx) && keys == nil:
		res.Duplicate = true
	default:
		tx.Emit(state.Event{Kind: state.EventCluster})
	}
}

// namesLimit reports whether the command has a value for any limit.
func namesLimit(c *wire.SetLimits) bool {
	return cmp.Or(c.GetRedisBudget(), c.GetDiskBudget(), c.GetItemBytesMax(), c.GetEraseWithinUs()) != 0 ||
		c.GetIdentityQuota() != nil || c.GetAddressQuota() != nil || c.GetKeyQuota() != nil ||
		c.GetTuning() != nil || c.GetAccess() != nil
}

func isValidEraseWithin(us uint64) bool {
	return us == 0 || uint64(wire.EraseWithinMin.Microseconds()) <= us && us <= uint64(wire.EraseWithinMax.Microseconds())
}

// limits holds the cluster-wide limits that are stored in wire.ClusterRow: the budgets, the length of leases, the size
// of a session's collections, the deadline for erasing deleted data, the quotas for each identity and client address,
// the tuning of the nodes, and the access rules.
type limits struct {
	redisBudget, diskBudget, leaseUS, itemBytesMax, eraseWithinUS uint64
	identity, address                                             *wire.Quota
	tuning                                                        *wire.Tuning
	access                                                        *wire.AccessRules
}

// set stores the limits in the replicated state, and reports whether any of them has changed. A quota whose fields are
// all zero limits nothing, and is stored as nil.
func (l limits) set(tx *state.Tx) (changed bool) {
	for _, q := range []**wire.Quota{&l.identity, &l.address} {
		if proto.Size(*q) == 0 {
			*q = nil
		}
	}
	old := tx.Cluster()
	if old.RedisBudget == l.redisBudget && old.DiskBudget == l.diskBudget && old.LeaseUs == l.leaseUS &&
		old.ItemBytesMax == l.itemBytesMax &&
		old.EraseWithinUs == l.eraseWithinUS &&
		proto.Equal(old.IdentityQuota, l.identity) &&
		proto.Equal(old.AddressQuota, l.address) &&
		proto.Equal(old.Tuning, l.tuning) &&
		proto.Equal(old.Access, l.access) {
		return false
	}
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.RedisBudget, row.LeaseUs, row.IdentityQuota, row.AddressQuota = l.redisBudget, l.leaseUS, l.identity, l.address
		row.DiskBudget, row.ItemBytesMax, row.EraseWithinUs = l.diskBudget, l.itemBytesMax, l.eraseWithinUS
		row.Tuning, row.Access = l.tuning, l.access
	})
	return true
}

// applyRaiseLevel raises the cluster's feature level, which lets nodes propose the commands and fields of that level.
// The level never falls, because the state may hold data that depends on it.
func applyRaiseLevel(tx *state.Tx, c *wire.RaiseLevel, res *wire.Result) {
	switch {
	case c.GetLevel() == 0:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetLevel() <= tx.FeatureLevel():
		res.Duplicate = true
	default:
		tx.UpdateCluster(func(row *wire.ClusterRow) { row.FeatureLevel = c.GetLevel() })
		if c.GetLevel() >= 7 {
			tx.PublishRecord(nil) // a cell that learns of the rise completes the upgrade by itself
		}
		tx.Emit(state.Event{Kind: state.EventCluster})
	}
}
