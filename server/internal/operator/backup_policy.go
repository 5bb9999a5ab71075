package operator

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/store/state"
)

// checkTargetTimeout bounds the test of a new target. It leaves time to retry stalled requests, within the minute for which
// the command waits.
const checkTargetTimeout = 45 * time.Second

// backupPolicy reads and changes the cluster's backup policy. store/backup_policy.go has the rules.
type backupPolicy struct{ cfg *Config }

// current returns the policy, or the defaults.
func (b backupPolicy) current() (p *wire.BackupPolicy) {
	b.cfg.State.View(func(st *state.Reader) { p = st.BackupPolicy() })
	return cmp.Or(
		p,
		&wire.BackupPolicy{
			IntervalUs: uint64(wire.BackupIntervalDefault.Microseconds()),
			RetainUs:   uint64(wire.BackupRetainDefault.Microseconds()),
		},
	)
}

// keys returns the keys for each backup that this node writes or passes on. The node's own keys count only until the policy
// says anything about keys. It fails if a lock-out has left no key that it trusts, because the backup must not be plain.
func (b backupPolicy) keys() (backup.PublicKeys, error) {
	switch p := b.current(); {
	case p.GetPause().GetNeedsKeys() && len(p.GetKeys()) == 0:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "%v", describeBackupPause(p))
	case len(p.GetKeys()) > 0 || p.GetByOperator():
		return backup.ParsePublicKeys(p.GetKeys()...)
	}
	return b.cfg.BackupKeys, nil
}

func (b backupPolicy) get(ctx context.Context, _ struct{}) (admin.BackupPolicy, error) {
	if err := b.cfg.CatchUp(ctx); err != nil {
		return admin.BackupPolicy{}, err
	}
	return describeBackupPolicy(b.current()), nil
}

func describeBackupPolicy(p *wire.BackupPolicy) admin.BackupPolicy {
	return admin.BackupPolicy{
		Target: p.GetTarget(), Endpoint: p.GetEndpoint(), EncryptTo: nonNil(p.GetKeys()),
		AllowsPlaintext: p.GetMakers().GetNoKeys() != "",
		Region:          p.GetRegion(), SSE: p.GetSse(), SSEKey: p.GetSseKey(),
		IntervalUS: int64(p.GetIntervalUs()), RetainUS: int64(p.GetRetainUs()), By: p.GetBy(), Paused: describeBackupPause(p),
	}
}

// describeBackupPause returns nil unless a lock-out has paused the policy.
func describeBackupPause(p *wire.BackupPolicy) *admin.BackupPause {
	pause := p.GetPause()
	if pause == nil {
		return nil
	}
	return &admin.BackupPause{NeedsTarget: pause.GetNeedsTarget(), NeedsKeys: pause.GetNeedsKeys()}
}

func (b backupPolicy) set(ctx context.Context, change admin.BackupPolicyChange) (admin.BackupPolicy, error) {
	old := b.current()
	next, err := b.prepare(ctx, old, change)
	if err != nil {
		return admin.BackupPolicy{}, err
	}
	caller := trust.CallerOf(ctx)
	if err := b.cfg.Trust.Check(caller); err != nil { // whoever runs the target can stretch its test beyond a lock-out
		return admin.BackupPolicy{}, err
	}
	cmd := &wire.SetBackupPolicy{Policy: next, Maker: caller.Maker()}
	next.RecordMakers(old, wire.BackupChange{Maker: caller.ID, NamesTarget: change.Target != nil, NamesKeys: change.EncryptTo != nil})
	res, err := b.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: cmd}})
	if err != nil {
		return admin.BackupPolicy{}, err
	}
	if res[0].GetCode() != wire.Code_OK {
		return admin.BackupPolicy{}, wire.Errorf(wire.Code_RETRY, "the policy was changed meanwhile, or the cell is recovering: retry")
	}
	// The record of the request omits texts, because an invalid one may be a secret.
	b.cfg.Audit.With("operator", next.By, "method", admin.MethodSetBackupPolicy.Path, "outcome", "changed").
		With("target", next.Target, "endpoint", next.Endpoint, "region", next.Region).
		Info("audit", "encrypt_to", next.Keys, "sse", next.Sse, "sse_key", next.SseKey)
	out := describeBackupPolicy(next)
	out.Lagging = b.cfg.Cells.Labels(b.cfg.Cells.SpreadSettings(ctx))
	return out, nil
}

// prepare returns the checked policy after a change, without its makers.
func (b backupPolicy) prepare(ctx context.Context, old *wire.BackupPolicy, change admin.BackupPolicyChange) (*wire.BackupPolicy, error) {
	if change == (admin.BackupPolicyChange{By: change.By}) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "no part of the policy to change is given")
	}
	next := proto.CloneOf(old)
	next.Version++
	next.Makers = nil
	next.Pause = remainingPause(old.GetPause(), change)
	next.ByOperator, next.By = true, cmp.Or(change.By, "operator")
	changeTarget(next, change)
	if change.EncryptTo != nil {
		next.Keys = *change.EncryptTo
	}
	if change.IntervalUS != nil {
		next.IntervalUs = uint64(*change.IntervalUS)
	}
	if change.RetainUS != nil {
		next.RetainUs = uint64(*change.RetainUS)
	}
	isStrict := false
	b.cfg.State.View(func(st *state.Reader) { isStrict = st.IsFinal(7) })
	isUndecided := len(next.Keys) == 0 && change.EncryptTo == nil && old.GetMakers().GetNoKeys() == "" && next.Pause == nil
	if isStrict && isUndecided && next.Target != "" && next.Target != old.GetTarget() {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"backups need a key: add backup-encrypt-to=KEY from `baton snapshot keygen`, or backup-encrypt-to=none to store them unencrypted",
		)
	}
	if err := next.Check(); err != nil {
		return nil, err
	}
	keys, err := backup.ParsePublicKeys(next.Keys...)
	if err != nil {
		return nil, err
	}
	next.Keys, _ = keys.Texts() // without the comments that a text may have
	return next, b.checkTarget(ctx, old, next)
}

// changeTarget applies the parts of a change that concern the target.
func changeTarget(p *wire.BackupPolicy, change admin.BackupPolicyChange) {
	if change.Target != nil && *change.Target != p.Target {
		p.RemoveTarget()
		p.Target = *change.Target
	}
	if change.Endpoint != nil {
		p.Endpoint = *change.Endpoint
	}
	if change.Region != nil {
		p.Region = *change.Region
	}
	if change.SSE != nil && *change.SSE != p.Sse {
		p.Sse, p.SseKey = *change.SSE, ""
	}
	if change.SSEKey != nil {
		p.SseKey = *change.SSEKey
	}
}

// remainingPause returns the part of a pause that a change does not end, or nil. pause may be nil.
func remainingPause(pause *wire.BackupPause, change admin.BackupPolicyChange) *wire.BackupPause {
	rest := &wire.BackupPause{
		NeedsTarget: pause.GetNeedsTarget() && change.Target == nil,
		NeedsKeys:   pause.GetNeedsKeys() && change.EncryptTo == nil,
	}
	if !rest.NeedsTarget && !rest.NeedsKeys {
		return nil
	}
	return rest
}

func (b backupPolicy) checkTarget(ctx context.Context, old, next *wire.BackupPolicy) error {
	beginsToDelete := old.GetRetainUs() == 0 && next.GetRetainUs() != 0
	switch {
	case next.Target == "" && next.Endpoint != "":
		return wire.Errorf(wire.Code_BAD_REQUEST, "an endpoint needs a bucket as the target")
	case next.HasBucketOptions() && (next.Target == "" || filepath.IsAbs(next.Target)):
		return wire.Errorf(wire.Code_BAD_REQUEST, "a region and server-side encryption need a bucket as the target")
	case next.Target == "" || next.HasSameAccess(old) && !beginsToDelete:
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTargetTimeout)
	defer cancel()
	if err := b.cfg.CheckBackupTarget(ctx, next); wire.CodeOf(err) == wire.Code_WRONG_CLUSTER {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the policy is unchanged, because %s", wire.AsError(err).Message)
	} else if err != nil {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the policy is unchanged, because node %s cannot use the target: %v. Check the location, and the credentials of the nodes",
			b.cfg.Name,
			err,
		)
	}
	return nil
}
