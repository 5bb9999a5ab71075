package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

// twin is a naive model of the store: plain maps of plain rows, with no indexes,
// sharing or cached values. The property tests compare the store with it.
type twin struct {
	deadLetters []*wire.Message
	cluster     twinCluster
	index       uint64
	wall        int64
	workers     map[string]*wire.WorkerRow
	sessions    map[string]*wire.SessionRow
	migrations  map[uint64]*wire.Migration
	closed      map[string]*wire.Closed // by session NUL nonce
	jobs        map[uint64]*wire.Job
	revocations map[string]*wire.Revocation // by session NUL identity
	messages    []*wire.Message             // by id
	records     []*state.Record
	inHeader    map[*state.Record]bool // those of the records that lie in their session's header
	pushes      []twinPush             // oldest first
	held        map[uint64]bool        // the first epochs of the sessions that have had a client
	items       map[twinCollection]map[string][]byte
}

// twinCluster holds the values that belong to no session.
type twinCluster struct {
	*wire.ClusterRow
	Position, TimeUs, Epochs, BytesUsed uint64
	JoinTokens                          []*wire.JoinToken
	Trust                               *wire.Trust
	ApiTokens                           []*wire.APIToken
}

func newTwin() *twin {
	return &twin{
		cluster: twinCluster{
			ClusterRow: &wire.ClusterRow{},
		},
		held:        map[uint64]bool{},
		workers:     map[string]*wire.WorkerRow{},
		sessions:    map[string]*wire.SessionRow{},
		migrations:  map[uint64]*wire.Migration{},
		closed:      map[string]*wire.Closed{},
		jobs:        map[uint64]*wire.Job{},
		revocations: map[string]*wire.Revocation{},
		inHeader:    map[*state.Record]bool{},
		items:       map[twinCollection]map[string][]byte{},
	}
}

func (w *twin) apply(index uint64, e *wire.Entry) []*wire.Result {
	w.index, w.wall = index, e.WallUs
	w.cluster.TimeUs = max(w.cluster.TimeUs, e.TimeUs+w.jumped())
	w.cluster.Position = index << 12
	maps.DeleteFunc(w.closed, func(_ string, c *wire.Closed) bool { return c.UntilUs+w.jumped() < w.cluster.TimeUs })
	w.dropKeys()
	w.records = slices.DeleteFunc(w.records, func(v *state.Record) bool { return v.UntilUS < w.entryTime() })
	w.dropJoinTokens()
	w.dropAPITokens(func(t *wire.APIToken) bool { return t.ExpiresUs != 0 && t.ExpiresUs <= w.cluster.TimeUs })
	maps.DeleteFunc(w.revocations, func(_ string, v *wire.Revocation) bool { return v.UntilUs != 0 && v.UntilUs <= w.cluster.TimeUs })
	w.account()
	var results []*wire.Result
	for i, c := range e.Commands {
		w.cluster.Position = index<<12 + uint64(i)
		res := w.command(proto.Clone(c).(*wire.Command))
		res.Position = w.cluster.Position
		results = append(results, proto.Clone(res).(*wire.Result))
		w.account()
	}
	w.dropPushes()
	return results
}

func (w *twin) servers(index uint64, voters []string) {
	w.cluster.Position = index << 12
	if !slices.Equal(voters, w.cluster.Voters) {
		w.cluster.VoterConfig, w.cluster.Voters = index, voters
	}
	w.dropPushes()
}

// account computes the charge of every row.
func (w *twin) account() {
	w.cluster.BytesUsed = 0
	for _, r := range w.sessions {
		r.StateBytes, r.OutboxPushes = 0, uint32(len(r.Outbox))
		for _, c := range r.State {
			r.StateBytes += uint64(len(c.Key) + len(c.Value) + 64)
		}
		for _, a := range r.Timers {
			if a.State.GetStream().GetParked() {
				continue
			}
			r.StateBytes += uint64(len(a.Id.Name) + len(a.Id.Key) + len(a.Payload) + max(0, proto.Size(a.State)-384) + 64)
		}
		r.Bytes = uint64(2048+len(r.Id)+len(r.Identity)+len(r.Address)) + r.StateBytes
		for _, c := range r.Clients {
			r.Bytes += uint64(len(c.Client) + len(c.Identity) + len(c.Tab) + 64)
			for _, p := range c.Replies {
				r.Bytes += uint64(len(p.Reply.Message) + len(p.Reply.Payload) + 64)
			}
		}
		for _, p := range r.Outbox {
			r.Bytes += uint64((len(p.Payload) + len(p.Recipient) + 64) * asInt(w.held[r.FirstEpoch]))
		}
		for _, m := range r.Members {
			r.Bytes += uint64(len(m.Id) + len(m.Identity) + 64)
		}
		if r.Listing != nil {
			r.Bytes += uint64(len(r.Listing.Summary) + 64 + 2*len(strings.Join(r.Listing.Tags, "")) + 128*len(r.Listing.Tags))
		}
		for _, l := range r.Collections {
			r.Bytes += uint64(len(l.Name)+64) + l.Bytes
		}
		w.cluster.BytesUsed += r.Bytes
	}
	w.cluster.BytesUsed += twinCharge(w.messages) + twinCharge(w.deadLetters)
	for _, v := range w.records {
		if !w.inHeader[v] {
			w.cluster.BytesUsed += twinRecordBytes(&wire.Reply{Message: v.Message, Payload: v.Payload})
		}
	}
	for _, c := range w.closed {
		w.cluster.BytesUsed += uint64(len(c.Session) + len(c.Nonce) + 64)
	}
}

func (w *twin) dump() *storetest.Tables {
	c := w.cluster
	t := &storetest.Tables{
		Position:   c.Position,
		TimeUS:     c.TimeUs,
		Epochs:     c.Epochs,
		Bytes:      c.BytesUsed,
		Cluster:    c.ClusterRow,
		JoinTokens: c.JoinTokens,
		APITokens:  c.ApiTokens,
		Trust:      c.Trust,
		Sessions: slices.Collect(
			maps.Values(w.sessions),
		),
		Migrations: slices.Collect(maps.Values(w.migrations)),
		Jobs:       slices.Collect(maps.Values(w.jobs)),
		Closed: slices.Collect(
			maps.Values(w.closed),
		),
		Revocations: slices.Collect(maps.Values(w.revocations)),
		Messages:    w.messages,
	}
	for _, v := range w.records {
		if w.inHeader[v] {
			t.HeaderRecords = append(t.HeaderRecords, v)
		} else {
			t.Records = append(t.Records, v)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.workers)) {
		t.Workers = append(t.Workers, w.workers[id])
	}
	t.Sort()
	return t
}

func code(c wire.Code) *wire.Result { return &wire.Result{Code: c} }

func (w *twin) valid(o *wire.Owner) bool {
	r := w.workers[o.GetWorker()]
	return r != nil && r.Incarnation == o.GetIncarnation() && r.State != wire.WorkerState_WORKER_STATE_FENCED
}

func (w *twin) epoch() uint64 {
	w.cluster.Epochs++
	return w.cluster.Epochs
}

func (w *twin) gone(id string) wire.Code {
	why, nonce := wire.Code_UNKNOWN_SESSION, ""
	for _, c := range w.closed {
		if c.Session == id && string(c.Nonce) >= nonce && c.Why.EndsSession() {
			why, nonce = c.Why, string(c.Nonce)
		}
	}
	return why
}

func (w *twin) command(c *wire.Command) *wire.Result {
	switch k := c.Kind.(type) {
	case *wire.Command_InitCluster:
		if w.cluster.ClusterId != nil {
			return code(wire.Code_ALREADY_INITIALISED)
		}
		w.cluster.ClusterId, w.cluster.RedisBudget = k.InitCluster.ClusterId, k.InitCluster.RedisBudget
		w.cluster.FeatureLevel = k.InitCluster.FeatureLevel
		w.cluster.LeaseUs, w.cluster.DiskBudget = 1_000_000, k.InitCluster.DiskBudget
		return code(wire.Code_OK)
	case *wire.Command_RegisterWorker:
		return w.register(k.RegisterWorker)
	case *wire.Command_FenceWorker:
		return w.fence(k.FenceWorker)
	case *wire.Command_SetLease:
		switch us := k.SetLease.LeaseUs; {
		case us < 200_000 || us > 5_000_000:
			return code(wire.Code_BAD_REQUEST)
		case us == w.cluster.LeaseUs:
			return &wire.Result{Duplicate: true}
		default:
			w.cluster.LeaseUs = us
		}
		return code(wire.Code_OK)
	case *wire.Command_RemoveWorker:
		return w.removeWorker(k.RemoveWorker)
	case *wire.Command_SetWorkerState:
		return w.setState(k.SetWorkerState)
	case *wire.Command_Open:
		return w.openOnce(k.Open)
	case *wire.Command_Attach:
		return w.gated(k.Attach, func(r *wire.SessionRow) *wire.Result { return w.attach(r, k.Attach) })
	case *wire.Command_Detach:
		return w.gated(k.Detach, func(r *wire.SessionRow) *wire.Result { return w.detach(r, k.Detach) })
	case *wire.Command_Claim:
		return w.gated(k.Claim, func(r *wire.SessionRow) *wire.Result { return &wire.Result{Epoch: r.Epoch, Row: r} })
	case *wire.Command_Write:
		if k.Write.GetUnowned() != nil {
			return w.unownedWrite(k.Write)
		}
		return w.gated(k.Write, func(r *wire.SessionRow) *wire.Result {
			res := w.write(r, k.Write)
			if k.Write.GetHook().GetUpgrade() && res.Code == wire.Code_OK && !res.Duplicate {
				r.StateVersion = w.workers[r.Owner.Worker].StateVersion
			}
			return res
		})
	case *wire.Command_Cancel:
		return w.gated(k.Cancel, func(r *wire.SessionRow) *wire.Result { return w.cancel(r, k.Cancel) })
	case *wire.Command_Ack:
		return w.gated(k.Ack, func(r *wire.SessionRow) *wire.Result { return w.ack(r, k.Ack) })
	case *wire.Command_Close:
		return w.gated(k.Close, func(r *wire.SessionRow) *wire.Result { return w.close(r, k.Close.Key) })
	case *wire.Command_CloseUnowned:
		return w.closeUnowned(k.CloseUnowned)
	case *wire.Command_ReportLag:
		return w.reportLag(k.ReportLag)
	case *wire.Command_ReportApps:
		return w.reportApps(k.ReportApps)
	case *wire.Command_Expire:
		return w.expire(k.Expire)
	case *wire.Command_Assign:
		return w.assign(k.Assign)
	case *wire.Command_Inherit:
		return w.inherit(k.Inherit)
	case *wire.Command_SyncTime:
		return w.syncTime(k.SyncTime)
	case *wire.Command_MoveIdle:
		return w.moveIdle(k.MoveIdle)
	case *wire.Command_Sleep:
		return w.sleep(k.Sleep)
	case *wire.Command_Begin:
		return w.begin(k.Begin)
	case *wire.Command_Pivot:
		return w.pivot(k.Pivot)
	case *wire.Command_Abort:
		return w.abort(k.Abort)
	case *wire.Command_End:
		return w.end(k.End)
	case *wire.Command_StartJob:
		return w.startJob(k.StartJob)
	case *wire.Command_UpdateJob:
		return w.updateJob(k.UpdateJob)
	case *wire.Command_EndJob:
		return w.endJob(k.EndJob)
	case *wire.Command_RotateKeys:
		return w.rotateKeys(k.RotateKeys)
	case *wire.Command_SetTrust:
		return w.setTrust(k.SetTrust)
	case *wire.Command_MakeJoinToken:
		return w.makeJoinToken(k.MakeJoinToken)
	case *wire.Command_UseJoinToken:
		return w.useJoinToken(k.UseJoinToken)
	case *wire.Command_RevokeJoinToken:
		return w.revokeJoinToken(k.RevokeJoinToken)
	case *wire.Command_CreateApiToken:
		return w.createAPIToken(k.CreateApiToken)
	case *wire.Command_RevokeApiToken:
		return &wire.Result{
			Duplicate: !w.dropAPITokens(func(t *wire.APIToken) bool { return string(t.Hash) == string(k.RevokeApiToken.Hash) }),
		}
	case *wire.Command_SetLimits:
		return w.setLimits(k.SetLimits)
	case *wire.Command_RecordRefusal:
		return w.recordRefusal(k.RecordRefusal)
	case *wire.Command_ResolveDeadLetter:
		return w.resolveDeadLetter(k.ResolveDeadLetter)
	case *wire.Command_NoteAct:
		return w.noteAct(k.NoteAct)
	case *wire.Command_NoteRun:
		return w.gated(k.NoteRun, func(r *wire.SessionRow) *wire.Result { return w.noteRun(r, k.NoteRun) })
	case *wire.Command_Revoke:
		return w.revoke(k.Revoke)
	case *wire.Command_LiftRevocation:
		key := k.LiftRevocation.Session + "\x00" + k.LiftRevocation.Identity
		if key == "\x00" {
			return code(wire.Code_BAD_REQUEST)
		}
		if v := w.revocations[key]; v != nil && v.IssuedUs != k.LiftRevocation.IssuedUs {
			return &wire.Result{Code: wire.Code_CHANGE_MISMATCH, Current: uint64(v.IssuedUs)}
		}
		defer delete(w.revocations, key)
		return &wire.Result{Duplicate: w.revocations[key] == nil}
	case *wire.Command_ReplaceSecret:
		return w.replaceSecret(k.ReplaceSecret)
	case *wire.Command_RaiseLevel:
		if k.RaiseLevel.Level == 0 {
			return code(wire.Code_BAD_REQUEST)
		} else if k.RaiseLevel.Level <= w.cluster.FeatureLevel {
			return &wire.Result{Duplicate: true}
		}
		w.cluster.FeatureLevel = k.RaiseLevel.Level
	case *wire.Command_ReadMarker:
		if !w.valid(k.ReadMarker.Owner) {
			return code(wire.Code_STALE_INCARNATION)
		}
	}
	return code(wire.Code_OK)
}

func (w *twin) setLimits(c *wire.SetLimits) *wire.Result {
	before := proto.Clone(w.cluster.ClusterRow)
	if c.ItemBytesMax != 0 {
		w.cluster.ItemBytesMax = c.ItemBytesMax
	}
	w.cluster.DiskBudget = cmp.Or(c.DiskBudget, w.cluster.DiskBudget)
	if c.RedisBudget == 0 && c.DiskBudget == 0 && c.ItemBytesMax == 0 && c.IdentityQuota == nil && c.AddressQuota == nil {
		return code(wire.Code_BAD_REQUEST)
	}
	if c.RedisBudget != 0 {
		w.cluster.RedisBudget = c.RedisBudget
	}
	set := func(to **wire.Quota, q *wire.Quota) {
		if q != nil {
			*to = q
		}
		if proto.Equal(*to, &wire.Quota{}) {
			*to = nil
		}
	}
	set(&w.cluster.IdentityQuota, c.IdentityQuota)
	set(&w.cluster.AddressQuota, c.AddressQuota)
	return &wire.Result{Duplicate: proto.Equal(before, w.cluster.ClusterRow)}
}

// overQuota adds up what the holders of a session have, with that much more. Random Writes name no user, so openers pay
// for everything. A Write that stores nothing may take an opener to 17/8 of the quota.
func (w *twin) overQuota(identity string, address []byte, token string, sessions, bytes int, stores bool) bool {
	over := func(q *wire.Quota, isStrict bool, same func(*wire.SessionRow) bool) bool {
		n, held, limit := sessions, bytes, int(q.GetBytes())
		for _, r := range w.sessions {
			if same(r) {
				n++
				held += int(r.Bytes)
			}
		}
		if !isStrict {
			limit = limit * 17 / 8
		}
		return q.GetSessions() > 0 && sessions > 0 && n > int(q.GetSessions()) || limit > 0 && held > limit
	}
	hasAddress := func(r *wire.SessionRow) bool { return r.Identity == "" && string(r.Address) == string(address) }
	return identity != "" && over(w.cluster.IdentityQuota, stores, func(r *wire.SessionRow) bool { return r.Identity == identity }) ||
		token != "" && over(w.tokenNamed(token).GetQuota(), true, func(r *wire.SessionRow) bool { return r.Token == token }) ||
		identity == "" && len(address) > 0 && over(w.cluster.AddressQuota, stores, hasAddress)
}

// twinStoredBytes returns the size of a session's keys, timers, listing and items.
func twinStoredBytes(r *wire.SessionRow) uint64 {
	n := r.StateBytes
	if r.Listing != nil {
		n += uint64(len(r.Listing.Summary) + 64 + 2*len(strings.Join(r.Listing.Tags, "")) + 128*len(r.Listing.Tags))
	}
	for _, l := range r.Collections {
		n += l.Bytes
	}
	return n
}

func (w *twin) noteAct(c *wire.NoteAct) *wire.Result {
	if w.sessions[c.Session] == nil {
		return code(w.gone(c.Session))
	}
	fresh := &wire.OperatorAct{Session: c.Session, Act: c.Act, Detail: c.Detail, By: c.By, WallUs: w.wall, Index: w.index, Times: 1}
	var kept []*wire.OperatorAct
	for _, a := range w.cluster.Acts {
		if a.Session == c.Session && a.Act == c.Act && a.Detail == c.Detail && a.By == c.By {
			fresh.Times += a.Times
			continue
		}
		kept = append(kept, a)
	}
	kept = append(kept, fresh)
	w.cluster.Acts = kept[max(0, len(kept)-256):]
	return &wire.Result{Epoch: w.sessions[c.Session].FirstEpoch}
}

func (w *twin) register(c *wire.RegisterWorker) *wire.Result {
	old := w.workers[c.Id]
	state, reason, drain := wire.WorkerState_WORKER_STATE_ACTIVE, "", uint64(0)
	if old != nil {
		if bytes.Equal(old.Nonce, c.Nonce) {
			return &wire.Result{Duplicate: true, Epoch: old.Incarnation}
		}
		if old.State != state && !old.UntilRegister {
			state, reason, drain = wire.WorkerState_WORKER_STATE_DRAINING, old.Reason, old.Job
		}
	}
	if c.Predecessor != old.GetIncarnation() {
		return &wire.Result{Code: wire.Code_PREDECESSOR_MISMATCH, Current: old.GetIncarnation()}
	}
	if old != nil && old.State != wire.WorkerState_WORKER_STATE_FENCED && !(c.Place.GetLocal() && proto.Equal(c.Place, old.Place)) {
		return &wire.Result{Code: wire.Code_PREDECESSOR_ALIVE, Current: old.Incarnation}
	}
	if state == wire.WorkerState_WORKER_STATE_ACTIVE {
		w.drainOver(old, "the worker started again")
	}
	w.workers[c.Id] = &wire.WorkerRow{
		Id: c.Id, Name: c.Name, Incarnation: w.epoch(), Nonce: c.Nonce, Endpoint: c.Endpoint, Zone: c.Zone,
		Capacity: c.Capacity, Version: c.Version, State: state, Reason: reason, Job: drain, Place: c.Place, StateVersion: c.StateVersion,
		FormerApps: slices.Concat(old.GetApps(), old.GetFormerApps()), ExpiryApps: old.GetExpiryApps(),
	}
	return &wire.Result{Epoch: w.cluster.Epochs}
}

func (w *twin) fence(c *wire.FenceWorker) *wire.Result {
	r := w.workers[c.Id]
	switch {
	case r == nil:
		return code(wire.Code_UNKNOWN_WORKER)
	case r.Incarnation != c.Incarnation:
		return &wire.Result{Code: wire.Code_STALE_INCARNATION, Current: r.Incarnation}
	case r.State == wire.WorkerState_WORKER_STATE_FENCED:
		return &wire.Result{Duplicate: true}
	case c.VoterConfig < w.cluster.VoterConfig:
		return &wire.Result{Code: wire.Code_LEASE_OTHER_CONFIG, Current: w.cluster.VoterConfig}
	}
	if r.State == wire.WorkerState_WORKER_STATE_ACTIVE {
		r.UntilRegister = true
	}
	r.State, r.Reason, r.ProcessEnded = wire.WorkerState_WORKER_STATE_FENCED, c.Reason, c.ProcessEnded
	return code(wire.Code_OK)
}

func (w *twin) removeWorker(c *wire.RemoveWorker) *wire.Result {
	r := w.workers[c.Id]
	switch {
	case c.Id == "":
		return code(wire.Code_BAD_REQUEST)
	case r == nil:
		return &wire.Result{Duplicate: true}
	case r.Incarnation != c.Incarnation:
		return &wire.Result{Code: wire.Code_STALE_INCARNATION, Current: r.Incarnation}
	case r.State == wire.WorkerState_WORKER_STATE_ACTIVE:
		return code(wire.Code_BAD_REQUEST)
	}
	for _, s := range w.sessions {
		if s.Owner.GetWorker() == c.Id {
			return code(wire.Code_SESSIONS_LEFT)
		}
	}
	w.drainOver(r, "the worker left")
	delete(w.workers, c.Id)
	for _, heir := range w.workers {
		for _, p := range r.ExpiryApps {
			if !isCovered(p, slices.Concat(heir.Apps, heir.FormerApps)) {
				heir.ExpiryApps = shortestPrefixes(append([]string{p}, heir.ExpiryApps...))
			}
		}
	}
	return code(wire.Code_OK)
}

func (w *twin) setState(c *wire.SetWorkerState) *wire.Result {
	r := w.workers[c.Id]
	switch {
	case r == nil:
		return code(wire.Code_UNKNOWN_WORKER)
	case r.State == wire.WorkerState_WORKER_STATE_FENCED:
		return code(wire.Code_WORKER_FENCED)
	}
	until := c.UntilRegister && c.State == wire.WorkerState_WORKER_STATE_DRAINING
	if r.State == c.State && r.UntilRegister == until {
		return &wire.Result{Duplicate: true}
	}
	r.State, r.UntilRegister, r.Reason = c.State, until, c.By
	if c.State == wire.WorkerState_WORKER_STATE_ACTIVE {
		w.drainOver(r, "undrained by "+c.By)
		r.Job = 0
	}
	return code(wire.Code_OK)
}

// gated performs the checks that all commands of an owner share, then runs f. It
// advances the change position unless f's result is a duplicate or a refusal.
func (w *twin) gated(c interface {
	GetSession() string
	GetEpoch() uint64
	GetOwner() *wire.Owner
}, f func(*wire.SessionRow) *wire.Result) *wire.Result {
	r := w.sessions[c.GetSession()]
	if r == nil {
		return code(w.gone(c.GetSession()))
	}
	before := r.Change
	var res *wire.Result
	switch {
	case r.Epoch != c.GetEpoch(), r.Owner.Worker == "":
		res = code(wire.Code_STALE_EPOCH)
	case !proto.Equal(r.Owner, c.GetOwner()), !w.valid(r.Owner):
		res = code(wire.Code_STALE_INCARNATION)
	case w.lapsed(r):
		res = code(wire.Code_SESSION_EXPIRED)
	default:
		res = f(r)
	}
	res.Before, res.After = before, before
	_, claim := c.(*wire.Claim)
	_, note := c.(*wire.NoteRun)
	if !claim && !note && res.Code == wire.Code_OK && !res.Duplicate {
		r.Change, res.After = w.cluster.Position, w.cluster.Position
	}
	w.account()
	switch c.(type) {
	case *wire.Write, *wire.Cancel, *wire.Ack:
		if res.After != before {
			res.StateBytes, res.OutboxPushes = r.StateBytes, r.OutboxPushes
		}
	}
	return res
}

func (w *twin) open(c *wire.OpenSession) *wire.Result {
	if r := w.sessions[c.Session]; r != nil && bytes.Equal(r.OpenNonce, c.Nonce) {
		return &wire.Result{Duplicate: true, Before: r.Change, After: r.Change, Epoch: r.Epoch, Row: r}
	}
	if old := w.closed[c.Session+"\x00"+string(c.Nonce)]; old != nil {
		return code(old.Why)
	}
	sum := sha256.Sum256(slices.Concat(c.Nonce, c.SecretHash))
	refusal := c.Session + "\x00" + string(sum[:16])
	if old := w.closed[refusal]; old != nil {
		return code(old.Why)
	}
	refuse := func(why wire.Code) *wire.Result {
		if c.Again && c.GetKeys().GetOwn() == nil {
			until := max(c.DeadlineUs, w.cluster.TimeUs+60*second) - w.jumped()
			w.closed[refusal] = &wire.Closed{Session: c.Session, Nonce: sum[:16], UntilUs: until, Why: why}
			w.account()
		}
		return code(why)
	}
	switch {
	case w.cluster.TimeUs > c.DeadlineUs:
		return &wire.Result{Code: wire.Code_OPEN_TOO_LATE, TimeUs: w.cluster.TimeUs}
	case w.sessions[c.Session].GetIsExpiring():
		return code(wire.Code_RETRY)
	case w.sessions[c.Session] != nil:
		return refuse(wire.Code_SESSION_EXISTS)
	case w.outcomeOf(c.GetKeys().GetCall()) != nil:
		return code(wire.Code_SESSION_CLOSED)
	case !w.valid(c.Owner):
		return code(wire.Code_STALE_INCARNATION)
	case w.revoked(c.Session, c.Identity, c.IssuedUs):
		return code(wire.Code_REVOKED)
	case w.lacksSpace(2048 + uint64(len(c.Session)+len(c.Identity)+len(c.Address))):
		return refuse(wire.Code_BUDGET_EXCEEDED)
	case w.overQuota(c.Identity, c.Address, c.Token, 1, 2048+len(c.Session)+len(c.Identity)+len(c.Address), true):
		return refuse(wire.Code_QUOTA_EXCEEDED)
	}
	r := &wire.SessionRow{
		Id:             c.Session,
		SecretHash:     c.SecretHash,
		TtlUs:          c.TtlUs,
		Shared:         c.Shared,
		OpenNonce:      c.Nonce,
		Token:          c.Token,
		OpenDeadlineUs: c.DeadlineUs,
		ExpiresUs:      w.cluster.TimeUs + c.TtlUs,
		PushNext:       1,
		Change:         w.cluster.Position,
		Identity:       c.Identity,
		Address:        c.Address,
	}
	w.sessions[r.Id] = r
	w.give(r, c.Owner, &wire.OwnerChange{Reason: "opened", By: c.By})
	r.FirstEpoch, r.Recovery, r.StateVersion = r.Epoch, uint32(xxhash.Sum64(w.cluster.ClusterId)), w.workers[c.Owner.Worker].StateVersion
	w.account()
	return &wire.Result{After: r.Change, Epoch: r.Epoch, Row: r}
}

func (w *twin) give(r *wire.SessionRow, to *wire.Owner, c *wire.OwnerChange) {
	c.From, c.Owner, c.Epoch, c.Index, c.WallUs = r.Owner.GetWorker(), to, w.epoch(), w.index, w.wall
	r.Owner, r.Epoch = to, c.Epoch
	r.History = append(r.History, c)
	if len(r.History) > 32 {
		r.History = r.History[1:]
	}
}

func (r *twinRow) window(client []byte) *wire.ClientWindow {
	for _, c := range r.Clients {
		if bytes.Equal(c.Client, client) {
			return c
		}
	}
	return nil
}

// twinRow gives a row methods.
type twinRow wire.SessionRow

func (r *twinRow) attached(client []byte) *wire.Attachment {
	for _, a := range r.Attachments {
		if bytes.Equal(a.Client, client) {
			return a
		}
	}
	return nil
}

func (w *twin) attach(r *wire.SessionRow, c *wire.Attach) *wire.Result {
	if r.IsExpiring {
		return code(wire.Code_RETRY)
	}
	if c.Number == 0 {
		return code(wire.Code_BAD_REQUEST)
	}
	if c.Number <= r.AttachHigh {
		if a := (*twinRow)(r).attached(c.Client); a != nil && a.Number == c.Number {
			return &wire.Result{Duplicate: true, Epoch: r.Epoch, Row: r}
		}
		return code(wire.Code_NOT_ATTACHED)
	}
	if c.Login == nil && c.SecretVersion != r.SecretVersion {
		return code(wire.Code_BAD_SECRET)
	}
	if w.revoked(r.Id, c.Identity, c.IssuedUs) {
		return code(wire.Code_REVOKED)
	}
	if c.Login != nil && !twinLoginCounts(r, c.Identity, c.Login) {
		return code(wire.Code_RETRY)
	}
	if own := (*twinRow)(r).window(c.Client); c.Returns && !r.Shared && !c.Guest && !own.GetGuest() {
		for _, other := range r.Clients {
			if !other.Guest && other.Attached > own.GetAttached() {
				return code(wire.Code_DISPLACED)
			}
		}
	}
	own := (*twinRow)(r).window(c.Client)
	if own != nil && (own.Identity != c.Identity || own.Tab != c.Tab) ||
		!r.Shared && r.Identity != "" && c.Identity != r.Identity && c.Login == nil {
		return code(wire.Code_NOT_AUTHORISED)
	}
	if (*twinRow)(r).window(c.Client) == nil && !c.Fresh {
		return code(wire.Code_CLIENT_GONE)
	}
	w.join(r, c.Client, c.Number, c.Guest)
	(*twinRow)(r).window(c.Client).Identity = c.Identity
	(*twinRow)(r).window(c.Client).Tab = c.Tab
	return &wire.Result{Epoch: r.Epoch, Row: w.changed(r)}
}

// changed is for rows in results: as it will be once gated has noted the change.
func (w *twin) changed(r *wire.SessionRow) *wire.SessionRow {
	r.Change = w.cluster.Position
	w.account()
	return r
}

func (w *twin) join(r *wire.SessionRow, client []byte, number uint64, guest bool) {
	win := (*twinRow)(r).window(client)
	if win == nil {
		win = &wire.ClientWindow{Client: client, Guest: guest}
		r.Clients = append(r.Clients, win)
		slices.SortFunc(r.Clients, func(a, b *wire.ClientWindow) int { return bytes.Compare(a.Client, b.Client) })
	}
	r.Attachments = slices.DeleteFunc(r.Attachments, func(a *wire.Attachment) bool {
		return !r.Shared && !win.Guest && !(*twinRow)(r).window(a.Client).Guest || bytes.Equal(a.Client, client)
	})
	r.Attachments = append(r.Attachments, &wire.Attachment{Number: number, Client: client})
	r.AttachHigh, r.ExpiresUs, w.held[r.FirstEpoch] = number, 0, w.held[r.FirstEpoch] || !win.Guest
	win.Attached = w.cluster.Position
	w.dropPast(r)
}

// dropPast drops the windows of displaced clients and of nodes that are over.
func (w *twin) dropPast(r *wire.SessionRow) {
	latest := uint64(0)
	for _, c := range r.Clients {
		if !c.Guest {
			latest = max(latest, c.Attached)
		}
	}
	r.Clients = slices.DeleteFunc(r.Clients, func(c *wire.ClientWindow) bool {
		return w.callsNoMore(c) || !r.Shared && !c.Guest && c.Attached > 0 && c.Attached < latest
	})
}

func (w *twin) detach(r *wire.SessionRow, c *wire.Detach) *wire.Result {
	n := len(r.Attachments)
	r.Clients = slices.DeleteFunc(r.Clients, func(win *wire.ClientWindow) bool {
		a := (*twinRow)(r).attached(win.Client)
		return c.Forget && a != nil && a.Number == c.Number
	})
	r.Attachments = slices.DeleteFunc(r.Attachments, func(a *wire.Attachment) bool { return a.Number == c.Number })
	if len(r.Attachments) == n {
		return &wire.Result{Duplicate: true}
	}
	w.idle(r, 0)
	return code(wire.Code_OK)
}

func twinInUse(r *wire.SessionRow) bool {
	isWork := func(t *wire.Timer) bool { return !t.State.GetStream().GetParked() }
	return len(r.Attachments)+len(r.Members) > 0 || slices.ContainsFunc(r.Timers, isWork) || r.Closing || r.IsExpiring
}

// idle lets the TTL run unless the session is in use.
func (w *twin) idle(r *wire.SessionRow, laterUS uint64) {
	r.ExpiresUs = 0
	if !twinInUse(r) {
		r.ExpiresUs = w.cluster.TimeUs + laterUS + r.TtlUs
	}
}

// member refuses clients that are not attached, and settled handles duplicate and
// out-of-order seqs. A nil result means continue.
func member(r *wire.SessionRow, client []byte) *wire.Result {
	switch {
	case (*twinRow)(r).attached(client) != nil:
		return nil
	case !r.Shared && !(*twinRow)(r).window(client).GetGuest() && len(receivers(r)) > 0:
		return code(wire.Code_DISPLACED)
	}
	return code(wire.Code_NOT_ATTACHED)
}

func seqResolved(win *wire.ClientWindow, seq, prev uint64) *wire.Result {
	for _, p := range win.Replies {
		if p.Reply.Seq == seq {
			return &wire.Result{Duplicate: true, Reply: p.Reply, Digest: p.Digest}
		}
	}
	switch {
	case seq <= win.Last, seq < win.Ack:
		return code(wire.Code_REPLY_GONE)
	case prev != win.Last:
		return code(wire.Code_SEQ_MISMATCH)
	}
	return nil
}

func (w *twin) write(r *wire.SessionRow, c *wire.Write) *wire.Result {
	ran, node := c.GetTimer(), c.GetNode()
	client, seq, ack := c.GetClient().GetInstance(), c.GetClient().GetSeq()+node.GetSeq(), c.GetClient().GetAck()+node.GetAck()
	if ran != nil {
		i := slices.IndexFunc(r.Timers, func(a *wire.Timer) bool { return proto.Equal(a.Id, ran.Id) && a.Set == ran.Set })
		if i < 0 {
			return &wire.Result{Duplicate: true}
		}
		if a := r.Timers[i]; a.DueUs > w.cluster.TimeUs && (a.Attempt == nil || w.valid(a.Attempt.Runner)) {
			return &wire.Result{Code: wire.Code_RETRY, TimeUs: w.cluster.TimeUs}
		}
	} else if c.GetDelivery() != nil {
		switch inbox, m := w.inbox(r.Id), w.inboxMessage(r.Id, c.GetDelivery().Id); {
		case m == nil:
			return &wire.Result{Duplicate: true}
		case m != inbox[0] && (r.IsExpiring || m.From == inbox[0].From && (m.Failure == 0) == (inbox[0].Failure == 0)):
			return code(wire.Code_SEQ_MISMATCH)
		}
	} else if node != nil {
		if r.IsExpiring {
			return code(wire.Code_RETRY)
		}
		if !w.valid(node.Caller) {
			return code(wire.Code_CLIENT_GONE)
		}
		client = []byte(fmt.Sprintf("calls of the node %s %d", node.Caller.Worker, node.Caller.Incarnation))
		win := (*twinRow)(r).window(client)
		for _, p := range win.GetReplies() {
			if p.Reply.Seq == seq {
				return &wire.Result{Duplicate: true, Reply: p.Reply, Digest: p.Digest}
			}
		}
		switch repeat := w.repeatOf(r, node.GetRecord()); {
		case seq < win.GetAck():
			return code(wire.Code_REPLY_GONE)
		case repeat != nil:
			return repeat
		case node.Report != nil && !slices.ContainsFunc(r.Timers, func(a *wire.Timer) bool {
			return proto.Equal(a.Id, node.Report.Task) && a.Attempt != nil && a.Attempt.Token == node.Report.Token
		}):
			return code(wire.Code_TASK_SUPERSEDED)
		case ack > seq:
			return code(wire.Code_BAD_REQUEST)
		}
	} else if c.GetHook() == nil {
		if res := member(r, client); res != nil {
			return res
		}
		if res := seqResolved((*twinRow)(r).window(client), seq, c.GetClient().Prev); res != nil {
			return res
		}
		if ack > seq {
			return code(wire.Code_BAD_REQUEST)
		}
	}
	if c.Follows && r.Change != w.cluster.Position-1 || !c.Follows && c.Seen != r.Change {
		return code(wire.Code_SEQ_MISMATCH)
	}
	replies := node != nil || c.GetClient() != nil
	// Apply it to a copy and check the result.
	old, oldUsed := proto.Clone(r).(*wire.SessionRow), w.cluster
	keys := map[string][]byte{}
	for _, s := range r.State {
		keys[s.Key] = s.Value
	}
	items, onlyDeletesItems, why := w.changeCollections(r, c)
	if why != wire.Code_OK {
		return code(why)
	}
	deletes := onlyDeletesItems && (len(c.Changes)+len(c.Collections)+len(c.Timers) > 0 || c.Listing != nil) &&
		len(c.Pushes)+len(c.Sends)+len(c.Listing.GetTags()) == 0
	for _, a := range c.Timers {
		deletes = deletes && a.Cancel
	}
	if c.Listing != nil {
		twinSetListing(r, c.Listing)
	} else if ran != nil && len(c.Timers) == 1 && len(c.Changes)+len(c.Collections)+len(c.Pushes)+len(c.Sends) == 0 { // the record of a failure
		a := c.Timers[0]
		deletes = deletes || proto.Equal(a.Id, ran.Id) && a.KeepPayload && a.Attempt == nil
	}
	for _, ch := range c.Changes {
		deletes = deletes && ch.Delete
		if ch.Delete {
			delete(keys, ch.Key)
		} else {
			keys[ch.Key] = ch.Value
		}
	}
	deletes = deletes || c.Close && w.sendsLittle(c)
	r.State = nil
	for _, k := range slices.Sorted(maps.Keys(keys)) {
		r.State = append(r.State, &wire.Change{Key: k, Value: keys[k]})
	}
	first := node != nil && (*twinRow)(r).window(client) == nil
	if first {
		r.Clients = append(r.Clients, &wire.ClientWindow{Client: client})
		slices.SortFunc(r.Clients, func(a, b *wire.ClientWindow) int { return bytes.Compare(a.Client, b.Client) })
	}
	if replies && (node == nil || len(r.Attachments) > 0) {
		w.received(r, client, ack, c.GetClient().GetPushAck())
	} else if replies {
		win := (*twinRow)(r).window(client)
		win.Ack = max(win.Ack, ack)
		win.Replies = slices.DeleteFunc(win.Replies, func(p *wire.CachedReply) bool { return p.Reply.Seq < win.Ack })
	} else if len(r.Attachments) > 0 {
		dropReceived(r)
	}
	for i, p := range c.Pushes {
		r.Outbox = append(r.Outbox, &wire.Push{Seq: r.PushNext, Payload: p, Recipient: c.RecipientOf(i)})
		r.PushNext++
	}
	if (r.Shared || !replies || node != nil || (*twinRow)(r).window(client).Guest) && len(c.Pushes) > 0 {
		r.Outbox = r.Outbox[max(0, len(r.Outbox)-wire.OutboxMax):]
	}
	w.ring(r, c)
	if replies {
		w.reply(r, client, &wire.CachedReply{Reply: c.Reply, Digest: c.Digest})
	}
	undo := func(why wire.Code) *wire.Result {
		w.sessions[r.Id] = old
		return code(why)
	}
	switch {
	case len(c.Pushes) > 0 && len(r.Outbox) > wire.OutboxMax:
		return undo(wire.Code_OUTBOX_FULL)
	case len((*twinRow)(r).window(client).GetReplies()) > wire.RepliesMax && replies:
		return undo(wire.Code_REPLY_CACHE_FULL)
	}
	overdraft := false
	if why := w.checkSpace(r, old, c, oldUsed, deletes); why != wire.Code_OK {
		outbox := r.Outbox
		r.Outbox = outbox[len(outbox)-len(c.Pushes):]
		if len(receivers(r)) > 0 || w.checkSpace(r, old, c, oldUsed, deletes) != wire.Code_OK {
			// A small record of a deletion may exceed the budgets. Random Writes never fill a share with such records.
			overdraft = why == wire.Code_BUDGET_EXCEEDED && deletes && twinRecordBytes(c.Reply) <= wire.OverdraftRecordBytesMax
			if !overdraft {
				return undo(why)
			}
			r.Outbox = outbox
		}
	}
	if first {
		w.dropPast(r)
	}
	maps.Copy(w.items, items)
	w.changeMembers(r, c)
	w.exchange(r, old, c)
	w.remember(r, c, overdraft)
	res := &wire.Result{Reply: c.Reply, Digest: c.Digest}
	if len(c.Timers) > 0 {
		res.TimeUs = w.cluster.TimeUs
	}
	return res
}

// sendsLittle reports whether a Write's messages count at most 8 KiB, and open no session.
func (w *twin) sendsLittle(c *wire.Write) bool {
	bytes, opens := 0, false
	for _, m := range c.Sends {
		bytes += len(m.Payload) + 1024
		opens = opens || m.Open != nil && w.sessions[m.To] == nil
	}
	return bytes <= 8192 && !opens
}

// checkSpace checks the disk budget and the quotas after the changes of a Write.
func (w *twin) checkSpace(r, before *wire.SessionRow, c *wire.Write, old twinCluster, deletes bool) wire.Code {
	w.account()
	node, used := c.GetNode(), w.cluster.BytesUsed
	for _, m := range c.Sends {
		used += uint64(len(m.Payload) + 1024)
	}
	if node.GetRecord() != nil {
		used += twinRecordBytes(c.Reply)
	}
	over := used > old.BytesUsed && used > w.cluster.DiskBudget
	if c.GetHook().GetUpgrade() { // it may exceed the budgets by 4 KiB, and has no quota
		if over && used > old.BytesUsed+4096 {
			return wire.Code_BUDGET_EXCEEDED
		}
		return wire.Code_OK
	}
	fixed := uint64(2048 + len(r.Id) + len(r.Identity) + len(r.Address))
	if c.GetDelivery() != nil && !c.GetDelivery().Stays && !setsTimer(c) && r.IsExpiring { // it may send what its end frees
		freed := fixed + twinStoredBytes(before)
		if over && !deletes && (used-w.cluster.BytesUsed > freed || !w.sendsLittle(c)) {
			return wire.Code_BUDGET_EXCEEDED
		}
		return wire.Code_OK
	}
	deletes = deletes || r.Closing && w.sendsLittle(c)
	if over && (!deletes && !node.GetRefused() || node.GetRecord() != nil) {
		return wire.Code_BUDGET_EXCEEDED
	}
	identity, address := r.Identity, r.Address
	isLeave := len(c.Members) > 0 && c.Members[0].Delete
	isOfBackEnd := node != nil && node.Report == nil && !isLeave
	if isOfBackEnd && fixed+twinStoredBytes(r) <= 4096 && w.cluster.BytesUsed <= old.BytesUsed+4096 { // only its token's quota applies
		identity, address = "", nil
	}
	if w.cluster.BytesUsed > old.BytesUsed && !deletes && !node.GetRefused() && !r.Closing && !c.Close &&
		w.overQuota(identity, address, r.Token, 0, 0, twinStoredBytes(r) > twinStoredBytes(before)) {
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// changeMembers applies the parts of a Write that no budget refuses.
func (w *twin) changeMembers(r *wire.SessionRow, c *wire.Write) {
	for _, change := range c.Members {
		m := proto.CloneOf(change.Member)
		r.Members = slices.DeleteFunc(r.Members, func(old *wire.Member) bool { return old.Id == m.Id })
		m.Set = w.cluster.Position
		if !change.Delete {
			r.Members = append(r.Members, m)
		}
	}
	slices.SortFunc(r.Members, func(a, b *wire.Member) int { return cmp.Compare(a.Id, b.Id) })
	twinExpel(r, c.Expel)
	if l := proto.CloneOf(r.Listing); l != nil && c.Listing == nil {
		for _, user := range c.Expel {
			l.Tags = slices.DeleteFunc(l.Tags, func(tag string) bool { return tag == "user:"+user })
		}
		twinSetListing(r, l)
	}
	r.Closing = r.Closing || c.Close
	if twinInUse(r) || r.ExpiresUs == 0 {
		w.idle(r, 0)
	} else if c.GetNode() == nil && !c.GetHook().GetUpgrade() && !c.GetHook().GetUpkeep() {
		r.ExpiresUs = max(r.ExpiresUs, w.cluster.TimeUs+r.TtlUs)
	}
}

// ring changes the timers.
func (w *twin) ring(r *wire.SessionRow, c *wire.Write) {
	drop := func(id *wire.TimerID) {
		r.Timers = slices.DeleteFunc(r.Timers, func(a *wire.Timer) bool { return proto.Equal(a.Id, id) })
	}
	for _, a := range c.Timers {
		if i := slices.IndexFunc(r.Timers, func(old *wire.Timer) bool { return proto.Equal(old.Id, a.Id) }); i >= 0 && a.KeepPayload {
			a.Payload = r.Timers[i].Payload
		}
	}
	if c.GetTimer() != nil {
		drop(c.GetTimer().Id)
	}
	for _, a := range c.Timers {
		drop(a.Id)
		if !a.Cancel {
			r.Timers = append(r.Timers, &wire.Timer{
				Id:      a.Id,
				DueUs:   cmp.Or(a.DueUs, max(w.cluster.TimeUs, 1)+a.AfterUs),
				Payload: a.Payload,
				Set:     w.cluster.Position,
				State:   a.State,
				Attempt: a.Attempt,
			})
		}
	}
	slices.SortFunc(r.Timers, func(a, b *wire.Timer) int {
		return cmp.Or(cmp.Compare(a.Id.Kind, b.Id.Kind), cmp.Compare(a.Id.Name, b.Id.Name))
	})
}

// callsNoMore reports whether a window is for the calls of a node whose incarnation is over.
func (w *twin) callsNoMore(c *wire.ClientWindow) bool {
	var o wire.Owner
	n, _ := fmt.Sscanf(string(c.Client), "calls of the node %s %d", &o.Worker, &o.Incarnation)
	return n == 2 && !w.valid(&o)
}

// received records a client's acknowledgements and drops the acknowledged data.
func (w *twin) received(r *wire.SessionRow, client []byte, ack, pushAck uint64) {
	win := (*twinRow)(r).window(client)
	win.Ack = max(win.Ack, ack)
	win.PushAck = max(win.PushAck, min(pushAck, r.PushNext-1))
	win.Replies = slices.DeleteFunc(win.Replies, func(p *wire.CachedReply) bool { return p.Reply.Seq < win.Ack })
	dropReceived(r)
}

// receivers returns the attachments of the clients that get pushes.
func receivers(r *wire.SessionRow) []*wire.Attachment {
	return slices.DeleteFunc(slices.Clone(r.Attachments), func(a *wire.Attachment) bool { return (*twinRow)(r).window(a.Client).Guest })
}

func dropReceived(r *wire.SessionRow) {
	floor := r.PushNext * uint64(asInt(len(receivers(r)) > 0))
	for _, a := range receivers(r) {
		floor = min(floor, (*twinRow)(r).window(a.Client).PushAck)
	}
	r.Outbox = slices.DeleteFunc(r.Outbox, func(p *wire.Push) bool { return p.Seq <= floor })
}

func (w *twin) reply(r *wire.SessionRow, client []byte, p *wire.CachedReply) {
	win := (*twinRow)(r).window(client)
	win.Replies = append(win.Replies, p)
	slices.SortFunc(win.Replies, func(a, b *wire.CachedReply) int { return cmp.Compare(a.Reply.Seq, b.Reply.Seq) })
	win.Last = max(win.Last, p.Reply.Seq)
}

func (w *twin) cancel(r *wire.SessionRow, c *wire.Cancel) *wire.Result {
	if res := member(r, c.Client); res != nil {
		return res
	}
	if res := seqResolved((*twinRow)(r).window(c.Client), c.Seq, c.Prev); res != nil {
		return res
	}
	if c.Ack > c.Seq {
		return code(wire.Code_BAD_REQUEST)
	}
	p := &wire.Reply{Seq: c.Seq, Code: wire.Code_CANCELLED}
	win := (*twinRow)(r).window(c.Client)
	win.Ack = max(win.Ack, c.Ack)
	win.Replies = slices.DeleteFunc(win.Replies, func(p *wire.CachedReply) bool { return p.Reply.Seq < win.Ack })
	w.reply(r, c.Client, &wire.CachedReply{Reply: p})
	return &wire.Result{Reply: p}
}

func (w *twin) ack(r *wire.SessionRow, c *wire.Ack) *wire.Result {
	if res := member(r, c.Client); res != nil {
		return res
	}
	old := proto.Clone(r)
	w.received(r, c.Client, c.Ack, c.PushAck)
	if proto.Equal(old, r) {
		return &wire.Result{Duplicate: true}
	}
	return code(wire.Code_OK)
}

func (w *twin) retire(r *wire.SessionRow, why wire.Code, note string) *wire.Result {
	delete(w.revocations, r.Id+"\x00")
	w.endOf(r, note)
	w.listBegunTasks(r, why)
	w.moveRecordsToTable(r.Id, 0)
	delete(w.sessions, r.Id)
	for _, m := range w.inbox(r.Id) {
		w.removeMessage(m, why, "the receiver ended before the delivery")
	}
	w.closed[r.Id+"\x00"+string(r.OpenNonce)] = &wire.Closed{
		Session: r.Id, Nonce: r.OpenNonce, Why: why, UntilUs: max(r.OpenDeadlineUs, w.cluster.TimeUs+60_000_000) - w.jumped(),
	}
	return code(wire.Code_OK)
}

func (w *twin) endOf(r *wire.SessionRow, why string) {
	if m := w.migrations[r.Migration]; m != nil {
		m.Phase, m.Why, m.EndedUs = wire.Phase_PHASE_ABORTED, why, w.cluster.TimeUs
		r.Migration = 0
		if j := w.jobs[m.Job]; j != nil {
			j.Aborted++
		}
	}
}

func (w *twin) expire(c *wire.Expire) *wire.Result {
	r := w.sessions[c.Session]
	if r == nil {
		return code(w.gone(c.Session))
	}
	res := code(wire.Code_STALE_EPOCH)
	res.Before, res.After = r.Change, r.Change
	if r.Epoch == c.Epoch {
		res.Code = wire.Code_RETRY
		if !twinInUse(r) && r.TtlUs != wire.TTLNeverUS && r.ExpiresUs <= w.cluster.TimeUs {
			if end := w.ttlEnd(r); end > w.cluster.TimeUs {
				r.ExpiresUs = end
				res.Code, res.TimeUs = wire.Code_OK, r.ExpiresUs
				return res
			}
			if c.Announce && len(w.inbox(r.Id)) > 0 {
				w.idle(r, 0)
				res.Code, res.TimeUs = wire.Code_OK, r.ExpiresUs
				return res
			}
			if c.Announce {
				w.announceExpiry(r)
				res.Code = wire.Code_OK
				return res
			}
			w.retire(r, wire.Code_SESSION_EXPIRED, "session expired")
			res.Code, res.After = wire.Code_OK, w.cluster.Position
		}
	}
	return res
}

// leave detaches all clients at a change of owner. They have returnUS to notice it.
func (w *twin) leave(r *wire.SessionRow, returnUS uint64) {
	attached := len(r.Attachments) > 0
	r.Attachments, r.AttachHigh = nil, 0
	if attached {
		w.idle(r, returnUS)
	}
}

func (w *twin) assign(c *wire.Assign) *wire.Result {
	r := w.sessions[c.Session]
	if r == nil {
		return code(w.gone(c.Session))
	}
	res := &wire.Result{Before: r.Change, After: r.Change}
	switch {
	case r.Epoch != c.Replaces:
		res.Code = wire.Code_STALE_EPOCH
	case w.valid(r.Owner):
		res.Code = wire.Code_OWNER_VALID
	case !w.valid(c.Owner):
		res.Code = wire.Code_TARGET_STALE
	case w.workers[c.Owner.Worker].StateVersion < r.StateVersion:
		res.Code = wire.Code_STATE_TOO_NEW
	default:
		w.endOf(r, "session reassigned")
		w.give(r, c.Owner, &wire.OwnerChange{Reason: c.Reason, By: c.By, ProcessEnded: c.ProcessEnded})
		w.leave(r, c.ReturnUs)
		w.changed(r)
		res.Epoch, res.After = r.Epoch, w.cluster.Position
	}
	return res
}

func (w *twin) closeUnowned(c *wire.CloseUnowned) *wire.Result {
	r := w.sessions[c.Session]
	if r == nil {
		return code(w.gone(c.Session))
	}
	res := &wire.Result{Before: r.Change, After: r.Change}
	switch {
	case r.Epoch != c.Epoch:
		res.Code = wire.Code_STALE_EPOCH
	case w.valid(r.Owner):
		res.Code = wire.Code_OWNER_VALID
	case w.close(r, c.Key).Code != wire.Code_OK:
		res.Code = wire.Code_IDEMPOTENCY_KEY_REUSED
	default:
		res.After = w.cluster.Position
	}
	return res
}

func (w *twin) reportLag(c *wire.ReportLag) *wire.Result {
	if !w.valid(c.Owner) {
		return code(wire.Code_STALE_INCARNATION)
	}
	row := w.workers[c.Owner.Worker]
	res := &wire.Result{Duplicate: row.Lags == c.Lags}
	row.Lags = c.Lags
	return res
}

func isCovered(prefix string, by []string) bool {
	return slices.ContainsFunc(by, func(other string) bool { return strings.HasPrefix(prefix, other) })
}

func shortestPrefixes(all []string) (list []string) {
	for _, p := range slices.Sorted(slices.Values(all)) {
		if !isCovered(p, list) {
			list = append(list, p)
		}
	}
	return list
}

func (w *twin) reportApps(c *wire.ReportApps) *wire.Result {
	if slices.Contains(c.Prefixes, "") {
		return code(wire.Code_BAD_REQUEST)
	}
	if !w.valid(c.Owner) {
		return code(wire.Code_STALE_INCARNATION)
	}
	row, apps := w.workers[c.Owner.Worker], shortestPrefixes(c.Prefixes)
	expiry := shortestPrefixes(
		append(slices.DeleteFunc(slices.Clone(row.ExpiryApps), func(p string) bool { return isCovered(p, apps) }), c.ExpiryPrefixes...),
	)
	if slices.Equal(apps, row.Apps) && slices.Equal(expiry, row.ExpiryApps) {
		return &wire.Result{Duplicate: true}
	}
	row.ExpiryApps = expiry
	row.Apps, row.FormerApps = apps, slices.DeleteFunc(
		slices.Concat(row.Apps, row.FormerApps),
		func(p string) bool { return slices.Contains(apps, p) },
	)
	return code(wire.Code_OK)
}

func (w *twin) noteRun(r *wire.SessionRow, c *wire.NoteRun) *wire.Result {
	if c.Number <= r.SuspectsNumber {
		return &wire.Result{Duplicate: true}
	}
	r.Suspects, r.SuspectsNumber = c.Suspects, c.Number
	return &wire.Result{}
}

func (w *twin) begin(c *wire.BeginMigration) *wire.Result {
	for _, m := range w.migrations {
		if bytes.Equal(m.Nonce, c.Nonce) {
			return &wire.Result{Duplicate: true, Migration: m}
		}
	}
	r := w.sessions[c.Session]
	if r == nil {
		return code(w.gone(c.Session))
	}
	res := &wire.Result{Before: r.Change, After: r.Change}
	switch {
	case r.Epoch != c.SourceEpoch:
		res.Code = wire.Code_STALE_EPOCH
	case !proto.Equal(r.Owner, c.Source):
		res.Code = wire.Code_SOURCE_STALE
	case !w.valid(c.Source):
		res.Code = wire.Code_NO_OWNER
	case !w.valid(c.Target):
		res.Code = wire.Code_TARGET_STALE
	case w.workers[c.Target.Worker].State == wire.WorkerState_WORKER_STATE_DRAINING:
		res.Code = wire.Code_TARGET_DRAINING
	case c.Source.Worker == c.Target.Worker:
		res.Code = wire.Code_SAME_NODE
	case w.workers[c.Target.Worker].StateVersion < r.StateVersion:
		res.Code = wire.Code_STATE_TOO_NEW
	case r.Migration != 0:
		res.Code = wire.Code_MIGRATION_ACTIVE
	case c.DeadlineUs <= w.cluster.TimeUs:
		res.Code = wire.Code_DEADLINE_PASSED
	case c.Job != 0 && w.mayBegin(c) != wire.Code_OK:
		res.Code = w.mayBegin(c)
	default:
		m := &wire.Migration{
			Id: w.cluster.Position, Nonce: c.Nonce, Session: c.Session, Source: c.Source, Target: c.Target,
			SourceEpoch: c.SourceEpoch, TokenHash: c.TokenHash, DeadlineUs: c.DeadlineUs,
			Phase: wire.Phase_PHASE_BEGUN, Reason: c.Reason, Priority: c.Priority, By: c.By,
			BegunUs: w.cluster.TimeUs, WallUs: w.wall, Job: c.Job, Metadata: c.Metadata,
		}
		w.migrations[m.Id], r.Migration, res.Migration = m, m.Id, m
	}
	return res
}

func (w *twin) pivot(c *wire.CommitPivot) *wire.Result {
	m := w.migrations[c.Migration]
	if m == nil {
		return code(wire.Code_UNKNOWN_MIGRATION)
	}
	r := w.sessions[m.Session]
	res := &wire.Result{Migration: m, Before: r.GetChange(), After: r.GetChange()}
	switch {
	case m.Phase == wire.Phase_PHASE_ABORTED:
		res.Code = wire.Code_MIGRATION_ENDED
	case m.Phase != wire.Phase_PHASE_BEGUN && r != nil && r.Epoch == m.TargetEpoch && c.Digest == m.Digest:
		res.Duplicate, res.Epoch, res.Row = true, r.Epoch, r
	case m.Phase != wire.Phase_PHASE_BEGUN:
		res.Code = wire.Code_MIGRATION_PIVOTED
	case w.cluster.TimeUs > m.DeadlineUs:
		res.Code = wire.Code_DEADLINE_PASSED
	case w.valid(m.Source) && c.Attested != m.Id:
		res.Code = wire.Code_NOT_ATTESTED
	case !w.valid(m.Target):
		res.Code = wire.Code_TARGET_STALE
	case c.Change != r.Change:
		res.Code = wire.Code_CHANGE_MISMATCH
	case w.workers[m.Target.Worker].StateVersion < r.StateVersion:
		res.Code = wire.Code_STATE_TOO_NEW
	default:
		var warm []*wire.ClientWindow
		for _, client := range c.Warm {
			if win := (*twinRow)(r).window(client); win != nil && !slices.Contains(warm, win) {
				warm = append(warm, win)
			}
		}
		if rivals := slices.DeleteFunc(slices.Clone(warm), (*wire.ClientWindow).GetGuest); !r.Shared && len(rivals) > 1 {
			sort.SliceStable(rivals, func(i, j int) bool { return cmp.Less(rivals[j].Attached, rivals[i].Attached) })
			warm = slices.DeleteFunc(warm, func(win *wire.ClientWindow) bool { return slices.Contains(rivals[1:], win) })
		}
		w.give(r, m.Target, &wire.OwnerChange{Reason: state.ReasonLabel(m.Reason), By: m.By, Migration: m.Id})
		var returnUS uint64
		if slices.ContainsFunc(r.Attachments, func(a *wire.Attachment) bool { return a.Number >= 512 && a.Number < 576 }) {
			returnUS = 60 * second
		}
		w.leave(r, returnUS)
		for i, win := range warm {
			w.join(r, win.Client, uint64(i+1), win.Guest)
		}
		m.Phase, m.TargetEpoch, m.Digest = wire.Phase_PHASE_PIVOTED, r.Epoch, c.Digest
		r.Migration = 0
		if j := w.jobs[m.Job]; j != nil {
			j.Moved++
		}
		res.Row, res.Epoch, res.After = w.changed(r), r.Epoch, w.cluster.Position
	}
	return res
}

func (w *twin) abort(c *wire.AbortMigration) *wire.Result {
	m := w.migrations[c.Migration]
	if m == nil {
		return code(wire.Code_UNKNOWN_MIGRATION)
	}
	r := w.sessions[m.Session]
	res := &wire.Result{Migration: m, Before: r.GetChange(), After: r.GetChange()}
	switch m.Phase {
	case wire.Phase_PHASE_BEGUN:
		w.endOf(r, c.Reason)
	case wire.Phase_PHASE_ABORTED:
		res.Duplicate = true
	default:
		res.Code = wire.Code_MIGRATION_PIVOTED
	}
	return res
}

func (w *twin) end(c *wire.EndMigration) *wire.Result {
	m := w.migrations[c.Migration]
	if m == nil {
		return code(wire.Code_UNKNOWN_MIGRATION)
	}
	r := w.sessions[m.Session]
	res := &wire.Result{Migration: m, Before: r.GetChange(), After: r.GetChange()}
	switch m.Phase {
	case wire.Phase_PHASE_PIVOTED:
		m.Phase, m.EndedUs, m.PauseUs = wire.Phase_PHASE_COMPLETED, w.cluster.TimeUs, c.PauseUs
		w.paused(w.jobs[m.Job], c.PauseUs)
		for _, h := range r.GetHistory() {
			if h.Migration == m.Id {
				h.PauseUs = c.PauseUs
			}
		}
	case wire.Phase_PHASE_COMPLETED:
		res.Duplicate = true
	default:
		res.Code = wire.Code_MIGRATION_ENDED
	}
	return res
}
