package cluster

import (
	"slices"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The largest entry of the group must fit the entry format.
const _ = uint(fsm.EntryBytesMax - group.EntryBytesMax)

// machine adapts the store's FSM to group.StateMachine.
type machine struct{ *fsm.FSM }

func (machine) Encode(e *wire.Entry) ([]byte, error)   { return fsm.EncodeEntry(e) }
func (machine) EntryTime(data []byte) (uint64, bool)   { return fsm.EntryTime(data) }
func (machine) IndexOf(r *wire.Result) uint64          { return r.GetPosition() >> store.PositionBits }
func (machine) IsValidCommand(cmd *wire.Command) bool  { return cmd.GetKind() != nil }
func (machine) FollowsPrevious(cmd *wire.Command) bool { return cmd.GetWrite().GetFollows() }
func (m machine) Backlog() group.Backlog               { return group.Backlog(m.FSM.Backlog()) }

func (machine) Noop() *wire.Command {
	return &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}}
}

func (m machine) Index() (index uint64) {
	m.View(func(s *store.Store) { index = s.Index() })
	return index
}

func (m machine) Voters() (voters group.VoterConfig, index uint64) {
	m.View(func(s *store.Store) {
		voters.Index, voters.Voters = s.Voters()
		index = s.Index()
	})
	return voters, index
}

// UsesLeaderLease reports whether the keyspace is in use.
func (m machine) UsesLeaderLease() (used bool) {
	m.View(func(s *store.Store) { used = s.HasKeyWriters() })
	return used
}

// FollowersAwait reports whether other nodes act on cmd when they apply it. All other commands
// matter only to their proposer, which receives the leader's result.
func (machine) FollowersAwait(cmd *wire.Command, forwarded bool) bool {
	switch cmd := cmd.GetKind().(type) {
	case *wire.Command_Begin, *wire.Command_Abort, *wire.Command_Assign, *wire.Command_FenceWorker,
		*wire.Command_RegisterWorker, *wire.Command_SetWorkerState, *wire.Command_RotateKeys, *wire.Command_MoveIdle,
		*wire.Command_SyncTime, *wire.Command_CreateApiToken, *wire.Command_RevokeApiToken,
		*wire.Command_CopyRoster, *wire.Command_ImportSessions, *wire.Command_OwnSlots, *wire.Command_DeliverMessages:
		return true
	case *wire.Command_Tick:
		return forwarded // a follower's barrier
	case *wire.Command_Write:
		// Every node may serve server-sent events. A connected client's pushes are left out, because they are the
		// hot path of rooms: followers apply them with the next entry, or after the commit timeout.
		if len(cmd.Write.GetPushes()) > 0 && cmd.Write.GetClient() == nil {
			return true
		}
		return len(cmd.Write.GetSends()) > 0 || cmd.Write.GetDelivery().GetFailure() != wire.Code_OK // for the receiver's owner
	case *wire.Command_KeyWrite:
		return slices.ContainsFunc(cmd.KeyWrite.GetOps(), isPublish) // every node may have subscribers
	}
	return false
}

func isPublish(op *wire.KeyOp) bool { return op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_PUBLISH }
