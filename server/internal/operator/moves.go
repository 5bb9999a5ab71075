package operator

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// parseReason parses the reason of a move, as the admin API spells it.
func parseReason(s string) (wire.Reason, error) {
	if s == "" {
		return wire.Reason_REASON_ADMIN_REQUEST, nil
	}
	if r, ok := wire.Reason_value["REASON_"+strings.ToUpper(s)]; ok && r != 0 {
		return wire.Reason(r), nil
	}
	return 0, wire.Errorf(
		wire.Code_BAD_REQUEST,
		"invalid reason %q: use planned_maintenance, load_balancing, health_degradation, admin_request, user_requested or emergency",
		s,
	)
}

// ReasonName returns the name of a reason in the admin API.
func ReasonName(r wire.Reason) string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "REASON_"))
}

// Migrate moves a session through the leader of its cell, and returns when the move has ended. It returns
// NOT_LEADER if this node's cell has no leader.
func (o *Operator) Migrate(ctx context.Context, req admin.MigrateRequest) (admin.MigrationInfo, error) {
	if o.cells.enabled() {
		return callSessionCell(ctx, o, req.Session, admin.MethodMigrate, req)
	}
	migrate := o.viaLeader(methodOf(admin.MethodMigrate), untyped(o.migrateSession))
	return typed[admin.MigrationInfo](migrate(ctx, req))
}

func (o *Operator) migrateSession(ctx context.Context, req admin.MigrateRequest) (admin.MigrationInfo, error) {
	reason, err := parseReason(req.Reason)
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	target := ""
	if req.To != "" {
		w, cell, err := o.cells.findWorker(req.To)
		if err == nil && cell != o.cells.id() {
			err = o.refuseForeignTarget(ctx, req, cell)
		}
		if err != nil {
			return admin.MigrationInfo{}, err
		}
		target = w.GetId()
	}
	if req.By == "" {
		req.By = "operator"
	}
	rep, err := o.cfg.Director.Migrate(ctx, migrate.Request{
		Session: req.Session, Target: target, Reason: reason, Priority: req.Priority,
		Deadline: time.Duration(req.DeadlineUS) * time.Microsecond, By: req.By, Metadata: labelsOf(req.Metadata),
	})
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	return o.reportInfo(rep), nil
}

// refuseForeignTarget returns the error of a move whose target is in another cell, the one given.
func (o *Operator) refuseForeignTarget(ctx context.Context, req admin.MigrateRequest, cell uint32) error {
	if _, _, _, err := o.loadSession(ctx, req.Session); err != nil {
		return err // the session may be in the target's cell
	}
	own := o.cells.ownName()
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"session %q is in cell %s, and node %s in cell %s: the id of a session determines its cell, so choose a node of cell %s",
		req.Session,
		own,
		req.To,
		o.cfg.Cells.Name(cell),
		own,
	)
}

func (o *Operator) reportInfo(r migrate.Report) admin.MigrationInfo {
	info := admin.MigrationInfo{
		Migration: r.Migration,
		Cell:      o.cells.ownName(),
		Session:   r.Session,
		State:     r.State.String(),
		From:      o.cfg.Roster.WorkerName(r.From),
		To:        o.cfg.Roster.WorkerName(r.To),
		Epoch:     r.Epoch,
		Reason:    ReasonName(r.Reason),
		By:        r.By,
		Why:       r.Why,
		PauseUS:   r.PauseUS,
		Sessions:  r.Sessions,
		Priority:  r.Priority,
		Metadata:  metadataOf(r.Metadata),
		Steps:     []admin.MigrationStep{},
	}
	for _, c := range r.Connections {
		info.Connections = append(info.Connections, admin.MovedConnection{
			Client: hex.EncodeToString(c.GetClient()), Identity: c.GetIdentity(), ALPN: c.GetAlpn(),
			TLS: tls.VersionName(uint16(c.GetTlsVersion())), CipherSuite: tls.CipherSuiteName(uint16(c.GetCipherSuite())),
			RTTUS: c.GetTransport().GetSmoothedRttUs(), BytesSent: c.GetTransport().GetBytesSent(),
			BytesReceived: c.GetTransport().GetBytesReceived(), PacketsLost: c.GetTransport().GetPacketsLost(),
		})
	}
	if r.Parts != (migrate.Parts{}) {
		parts := admin.PauseParts(r.Parts)
		info.Parts = &parts
	}
	for _, s := range r.Steps {
		at, _ := time.Parse(time.RFC3339Nano, s.At)
		info.Steps = append(info.Steps, admin.MigrationStep{State: s.State.String(), At: at, TookUS: s.TookUS})
	}
	return info
}

// listMigrations returns the migrations in the log, newest first. For a running migration it
// returns the director's more detailed report, and for one that has just ended it adds the steps.
func (o *Operator) listMigrations(_ context.Context, req admin.MigrationsReq) ([]admin.MigrationInfo, error) {
	req.Limit = limitOrAll(req.Limit)
	active := map[uint64]migrate.Report{}
	running := o.cfg.Director.ActiveMoves()
	for _, r := range running {
		active[r.Migration] = r
	}
	ended := map[uint64]migrate.Report{}
	for _, r := range o.cfg.Director.EndedMoves() {
		ended[r.Migration] = r
	}
	var rows []*wire.Migration
	o.cfg.State.View(func(st *state.Reader) { rows = st.Migrations(req.Limit) })
	out := make([]admin.MigrationInfo, 0, len(rows))
	for _, m := range rows {
		info := o.migrationInfo(m)
		if r, ok := active[m.GetId()]; ok {
			info = o.reportInfo(r)
		} else if r, ok := ended[m.GetId()]; ok {
			info.Steps = o.reportInfo(r).Steps
		}
		if info.Cell != "" {
			info.At = time.UnixMicro(m.GetWallUs()).UTC()
		}
		out = append(out, info)
	}
	return out, nil
}

func (o *Operator) migrationInfo(m *wire.Migration) admin.MigrationInfo {
	epoch := m.GetTargetEpoch()
	if epoch == 0 {
		epoch = m.GetSourceEpoch()
	}
	return admin.MigrationInfo{
		Migration: m.GetId(), Cell: o.cells.ownName(), Session: m.GetSession(), State: migrate.StateOf(m.GetPhase()).String(),
		From: o.cfg.Roster.WorkerName(m.GetSource().GetWorker()), To: o.cfg.Roster.WorkerName(m.GetTarget().GetWorker()), Epoch: epoch,
		Reason: ReasonName(m.GetReason()), By: m.GetBy(), Why: m.GetWhy(), PauseUS: m.GetPauseUs(),
		Sessions: m.GetSessions(), Priority: m.GetPriority(), Metadata: metadataOf(m.GetMetadata()), Steps: []admin.MigrationStep{},
	}
}

func (o *Operator) abortMigration(ctx context.Context, req admin.AbortReq) (admin.MigrationInfo, error) {
	res, err := o.cfg.Group.ProposeWait(
		ctx,
		&wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: req.Migration, Reason: "aborted by an operator"}}},
	)
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		return o.migrationInfo(res[0].GetMigration()), nil
	case wire.Code_MIGRATION_PIVOTED:
		return admin.MigrationInfo{}, wire.Errorf(code, "migration %d has pivoted already: the session is at its target", req.Migration)
	default:
		return admin.MigrationInfo{}, wire.Errorf(code, "there is no migration %d", req.Migration)
	}
}

// labelsOf converts metadata to its form in the log, sorted by key.
func labelsOf(m map[string]string) (list []*wire.Label) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		list = append(list, &wire.Label{Key: k, Value: m[k]})
	}
	return list
}

func metadataOf(list []*wire.Label) map[string]string {
	if len(list) == 0 {
		return nil
	}
	m := make(map[string]string, len(list))
	for _, l := range list {
		m[l.GetKey()] = l.GetValue()
	}
	return m
}
