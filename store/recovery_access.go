package store

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// LaterAccess is what a backup shows of the access that was withdrawn after a restored state. What was withdrawn stays
// withdrawn (P7).
type LaterAccess struct {
	// Withdrawals has commands of the kinds Revoke, RevokeAPIToken and ReplaceSecret.
	Withdrawals []*wire.Command
	// Settings, if set, replaces the operators, the lock-outs and the access rules.
	Settings *AccessSettings
}

// AccessSettings holds the operators and lock-outs of a cluster, and its access rules. Both may be nil.
type AccessSettings struct {
	Trust *wire.Trust
	Rules *wire.AccessRules
}

// apply withdraws the access again. It returns the users who are revoked in all sessions, and whose logins must thus end.
func (a LaterAccess) apply(tx *state.Tx) (revoked map[string]bool) {
	revoked = map[string]bool{}
	for _, c := range a.Withdrawals {
		var res wire.Result // a refusal means that the state has nothing to withdraw
		switch {
		case c.GetRevoke() != nil:
			applyRevoke(tx, c.GetRevoke(), &res)
			revoked[c.GetRevoke().GetIdentity()] = revoked[c.GetRevoke().GetIdentity()] || namesNoSession(c)
		case c.GetRevokeApiToken() != nil:
			applyRevokeAPIToken(tx, c.GetRevokeApiToken(), &res)
		case tx.HasSession(c.Session()):
			replace := proto.CloneOf(c.GetReplaceSecret())
			replace.Version = tx.Header(c.Session()).SecretVersion
			applyReplaceSecret(tx, replace, &res)
		}
		tx.Flush()
	}
	if s := a.Settings; s != nil {
		tx.UpdateCluster(func(row *wire.ClusterRow) { row.Access = s.Rules })
		if s.Trust != nil {
			tx.SetTrust(s.Trust)
		}
	}
	return revoked
}

// isolateCopy removes all API tokens from a copy of a cluster, so that no back end or app of the original can use it.
func isolateCopy(tx *state.Tx) { tx.ChangeAPITokens(tx.APITokens(), nil) }

// heldUS is the delay of a timer that waits for an operator.
const heldUS = uint64(wire.AlarmDelayMax / time.Microsecond)

// holdWork makes the alarms and tasks in a session of a copy wait for an operator, because the original runs them too.
func holdWork(tx *state.Tx, s *state.Session, wallUS int64) {
	for _, t := range tx.TimersOf(s) {
		if !t.GetId().IsWork() || t.GetId().IsStream() {
			continue
		}
		held := proto.CloneOf(t)
		if held.State == nil {
			held.State = &wire.TimerState{}
		}
		reason := &wire.Reply{Code: wire.Code_TASK_HELD, Message: "this cluster is a copy"}
		held.State.Kept = &wire.FailedWork{Cause: held.State.GetCause(), Error: reason, WallUs: wallUS, NeedsRetry: true}
		held.State.Waiting, held.State.SpansRestore, held.Attempt, held.DueUs = "", false, nil, tx.TimeUS()+heldUS
		tx.ReplaceTimer(s, t.GetId(), held)
	}
}
