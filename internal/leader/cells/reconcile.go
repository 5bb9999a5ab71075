package cells

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	methodFind   = "cell.find"
	methodSurvey = "cell.survey"
	// foundMax bounds the addresses that a node remembers for a cell, besides those of the roster.
	foundMax = 8
	// revocationsPage is the number of revocations in one response.
	revocationsPage = 256
)

// reconciler drives the recovery of this cell, and serves the recovery of other cells. See "Recovery" in DESIGN.md.
type reconciler struct {
	*mover
	settings *settingsCopier
}

func newReconciler(m *mover, settings *settingsCopier) reconciler {
	r := reconciler{m, settings}
	peer.RegisterFunc(m.client.cfg.Services, methodFind, r.serveFind)
	RegisterOnLeader(m.client, methodSurvey, r.serveSurvey)
	return r
}

// run returns when this cell is not recovering, or ctx has ended.
func (r reconciler) run(ctx context.Context) {
	defer r.obstacle.Store(new(string))
	log := r.client.cfg.Logger
	for pause, began := retryMin, false; ctx.Err() == nil; began = true {
		var recovering, unreconciled bool
		var slots int
		r.client.read(func(cells store.Cells) {
			recovering, unreconciled, slots = cells.Recovering(), cells.Unreconciled(), cells.Row().GetRecord().SlotCount()
		})
		if !recovering {
			if began {
				log.Info("this cell has reconciled with the other cells, and serves", "slots", slots)
			}
			return
		}
		if !began {
			log.Warn("this cell is recovering, and serves nothing until it has reconciled with all other cells")
		}
		var err error
		if unreconciled {
			err = r.reconcile(ctx)
		} else {
			err = r.purge(ctx)
		}
		if err == nil || ctx.Err() != nil {
			continue
		}
		text := "it is recovering: " + wire.AsError(err).Message
		if pause == retryMax && *r.obstacle.Swap(&text) != text { // brief failures are normal
			log.Warn("the recovery of this cell waits", "err", err)
		}
		_ = env.Sleep(ctx, r.client.cfg.Clock, pause)
		pause = min(2*pause, retryMax)
	}
}

// purge commits one PurgeSessions. Any of them may end the recovery, so each follows a copy of the first cell's
// present keys, tokens and revocations (P7).
func (r reconciler) purge(ctx context.Context) error {
	if r.client.ID() != wire.FirstCell {
		first := &wire.CellRecord{}
		if err := r.client.Call(ctx, wire.FirstCell, methodReadSettings, &wire.Tick{}, first); err != nil {
			r.findCells(ctx) // the first cell may be recovering too
			return err
		}
		if _, err := r.settings.serveAdopt(ctx, first); err != nil {
			return err
		}
	}
	_, err := r.client.commit(ctx, r.client.ID(), &wire.Command{Kind: &wire.Command_PurgeSessions{PurgeSessions: &wire.PurgeSessions{}}})
	return err
}

// reconcile tries once to commit ReconcileCell.
func (r reconciler) reconcile(ctx context.Context) error {
	found := r.findCells(ctx)
	before, err := r.surveyAll(ctx, found, nil)
	if err != nil {
		return err
	}
	// Two equal surveys show the claims of one moment, although other cells may hand off slots meanwhile.
	cmd, err := r.surveyAll(ctx, found, before.GetFormer())
	if err != nil {
		return err
	}
	if !slices.EqualFunc(before.GetReports(), cmd.GetReports(), func(a, b *wire.CellReport) bool {
		return proto.Equal(a.GetRecord(), b.GetRecord()) && a.GetUnreconciled() == b.GetUnreconciled()
	}) {
		return wire.Errorf(wire.Code_RETRY, "the slots of other cells keep changing")
	}
	if err := r.regainRevocations(ctx, cmd.GetReports()); err != nil {
		return err
	}
	res, err := r.client.commit(ctx, r.client.ID(), &wire.Command{Kind: &wire.Command_ReconcileCell{ReconcileCell: cmd}})
	if res.GetCode() != wire.Code_SESSIONS_LEFT {
		return err
	}
	// The refusal also proves that this cell was unreconciled after the survey. So its former log began these handoffs.
	err = wire.Errorf(wire.Code_RETRY, "cell %s is recovering too, and must go first", r.client.Name(res.GetCell()))
	for _, p := range cmd.GetReports() {
		if h := p.GetRecord().GetIncoming(); h != nil && h.GetSource() == r.client.ID() {
			if err = r.completeHandoff(ctx, h); err != nil {
				break
			}
		}
	}
	return err
}

// surveyAll surveys the listed cells and the found cells. former is the newest known record of this cell's former log.
func (r reconciler) surveyAll(ctx context.Context, found []uint32, former *wire.CellRecord) (*wire.ReconcileCell, error) {
	own, responses := r.client.ID(), map[uint32]*wire.SurveyResp{}
	failures := map[uint32]error{}
	for {
		var list *wire.CellList
		r.client.read(func(cells store.Cells) { list = cells.ListAfterRecovery(former) })
		if list.HasRemoved(own) {
			return nil, wire.Errorf(wire.Code_UNKNOWN_CELL, "it has been removed from the cluster: stop its nodes, and remove their data directories")
		}
		ids := slices.Clone(found)
		for _, m := range list.GetMembers() {
			ids = append(ids, m.GetId())
		}
		slices.Sort(ids)
		ids = slices.DeleteFunc(slices.Compact(ids), func(id uint32) bool { return id == own || list.HasRemoved(id) })
		next := slices.DeleteFunc(slices.Clone(ids), func(id uint32) bool { return responses[id] != nil })
		if len(next) == 0 {
			cmd := &wire.ReconcileCell{Former: former}
			for _, id := range ids {
				if err := failures[id]; err != nil {
					return nil, wire.Errorf(wire.Code_RETRY, "it needs cell %s, which must run or be restored too, and have a node in the roster or in --join: %s",
						cmp.Or(list.Member(id).GetName(), r.client.Name(id)), wire.AsError(err).Message)
				}
				cmd.Reports = append(cmd.Reports, responses[id].GetReport())
			}
			return cmd, nil
		}
		resps, errs := make([]*wire.SurveyResp, len(next)), make([]error, len(next))
		var wg sync.WaitGroup
		for i, id := range next {
			wg.Go(func() { resps[i], errs[i] = r.survey(ctx, id, &wire.SurveyReq{Versions: r.exchange.versions()}) })
		}
		wg.Wait()
		for i, id := range next { // a response may list further cells, or show that a silent cell was removed
			responses[id], failures[id] = resps[i], errs[i]
			if err := r.exchange.commitCopy(ctx, resps[i].GetCopy()); err != nil {
				return nil, err
			}
			for _, record := range resps[i].GetCopy().GetRecords() {
				if record.GetId() == own && record.GetVersion() > former.GetVersion() {
					former = record
				}
			}
		}
	}
}

// survey fences this cell's former log in another cell, and returns that cell's response.
func (r reconciler) survey(ctx context.Context, cell uint32, req *wire.SurveyReq) (*wire.SurveyResp, error) {
	r.client.read(func(cells store.Cells) {
		req.Fence = &wire.FenceCell{Cell: cells.ID(), RecoveredUs: cells.RecoveredUS(cells.ID())}
	})
	resp := &wire.SurveyResp{}
	return resp, r.client.Call(ctx, cell, methodSurvey, req, resp)
}

func (r reconciler) serveSurvey(ctx context.Context, req *wire.SurveyReq) (*wire.SurveyResp, error) {
	res, err := r.client.commit(ctx, r.client.ID(), &wire.Command{Kind: &wire.Command_FenceCell{FenceCell: req.GetFence()}})
	if err != nil && res.GetCode() != wire.Code_UNKNOWN_CELL { // a removed cell learns that from the records
		return nil, err
	}
	resp := &wire.SurveyResp{}
	if req.GetRevocationsAfter() == nil {
		resp.Copy = r.exchange.newerThan(req.GetVersions(), noCell)
	}
	r.client.cfg.View(func(st *store.Store) {
		if st.Index() < res.GetPosition()>>store.PositionBits {
			resp = nil
			return
		}
		resp.Report = st.Cells().Report(req.GetFence().GetCell())
		if after := req.GetRevocationsAfter(); after != nil {
			resp.Revocations = slices.DeleteFunc(st.Revocations("", after.GetIdentity(), revocationsPage), func(v *wire.Revocation) bool { return v.GetSession() != "" })
		}
	})
	if resp == nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node has not applied the fence yet")
	}
	return resp, nil
}

// regainRevocations adds the other cells' revocations of identities to the first cell, before they copy its own.
func (r reconciler) regainRevocations(ctx context.Context, reports []*wire.CellReport) error {
	if r.client.ID() != wire.FirstCell {
		return nil
	}
	merged := map[uint64]bool{}
	r.client.read(func(cells store.Cells) { merged[cells.Report(noCell).GetRevocationsSum()] = true })
	for _, p := range reports {
		for after := (&wire.Revocation{}); !merged[p.GetRevocationsSum()]; {
			resp, err := r.survey(ctx, p.GetRecord().GetId(), &wire.SurveyReq{RevocationsAfter: after})
			if err != nil {
				return err
			}
			var cmds []*wire.Command
			r.client.cfg.View(func(st *store.Store) {
				for _, after = range resp.GetRevocations() {
					if !st.Revoked("", after.GetIdentity(), after.GetIssuedUs()) {
						revoke := &wire.Revoke{Identity: after.GetIdentity(), IssuedUs: after.GetIssuedUs(), By: "a recovery"}
						cmds = append(cmds, &wire.Command{Kind: &wire.Command_Revoke{Revoke: revoke}})
					}
				}
			})
			if len(cmds) > 0 {
				if _, err := r.client.Propose(ctx, wire.FirstCell, cmds...); err != nil {
					return err
				}
			}
			merged[p.GetRevocationsSum()] = len(resp.GetRevocations()) < revocationsPage
		}
	}
	return nil
}

// completeHandoff gives the target of a handoff all that this cell has in its slots, and then the slots. The target
// keeps the sessions that it has imported before, which are newer.
func (r reconciler) completeHandoff(ctx context.Context, h *wire.Handoff) error {
	own := &wire.OwnSlots{Handoff: h}
	var leasesEndUS uint64
	r.client.cfg.View(func(st *store.Store) { leasesEndUS = st.AssignAfterUS() })
	if now := r.client.cfg.Log.LogTimeUS(); now < leasesEndUS { // a node of the former log may still serve reads (C2)
		return env.Sleep(ctx, r.client.cfg.Clock, time.Duration(leasesEndUS-now)*time.Microsecond)
	}
	var ids []string
	for sum := range scan(r.client, h, store.Cells.ScanSessions) {
		ids = append(ids, sum.ID)
	}
	if err := r.sendParcels(ctx, h, ids); err != nil {
		return err
	}
	if err := r.sendRecordsWithoutRow(ctx, h); err != nil {
		return err
	}
	resp, err := r.survey(ctx, h.GetTarget(), &wire.SurveyReq{Versions: r.exchange.versions()})
	if err != nil {
		return err
	}
	r.client.cfg.View(func(st *store.Store) {
		own.Exported, own.Epochs, own.ClockUs = resp.GetReport().GetImported(), st.Cluster().GetEpochs(), st.Cells().OpenClockUS()
	})
	_, err = r.client.commit(ctx, h.GetTarget(), &wire.Command{Kind: &wire.Command_OwnSlots{OwnSlots: own}})
	return err
}

// findCells learns addresses from the nodes of Config.Join, and tells them this leader's, because the roster does not
// have the addresses of recovering cells. It returns the cells of which it has learned.
func (r reconciler) findCells(ctx context.Context) []uint32 {
	_, addr := r.client.cfg.Log.Leader()
	req := &wire.CellAddress{Cell: r.client.ID(), Addr: addr}
	var wg sync.WaitGroup
	for _, addr := range r.client.cfg.Join {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
			defer cancel()
			resp := &wire.CellAddresses{}
			if peer.Invoke(ctx, r.client.cfg.Peers, addr, methodFind, req, resp) == nil {
				for _, a := range resp.GetFound() {
					r.client.addFound(a.GetCell(), cmp.Or(a.GetAddr(), addr))
				}
			}
		})
	}
	wg.Wait()
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	return slices.Sorted(maps.Keys(r.client.found))
}

func (r reconciler) serveFind(_ context.Context, req *wire.CellAddress) (*wire.CellAddresses, error) {
	resp := &wire.CellAddresses{}
	r.client.read(func(cells store.Cells) {
		if cells.Enabled() {
			resp.Found = append(resp.Found, &wire.CellAddress{Cell: cells.ID()})
		}
	})
	r.client.addFound(req.GetCell(), req.GetAddr())
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	for _, cell := range slices.Sorted(maps.Keys(r.client.found)) {
		for _, addr := range r.client.found[cell] {
			resp.Found = append(resp.Found, &wire.CellAddress{Cell: cell, Addr: addr})
		}
	}
	return resp, nil
}

// addFound remembers an address of a cell, for calls during a recovery.
func (c *Client) addFound(cell uint32, addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.found[cell]; addr != "" && !slices.Contains(known, addr) {
		c.found[cell] = append([]string{addr}, known[:min(len(known), foundMax-1)]...)
	}
}

// checkCall returns an error unless this node may serve a call.
func checkCall(cells store.Cells, call *wire.CellCall, method string) error {
	switch own, known := cells.ID(), cells.RecoveredUS(call.GetFrom()); {
	case !cells.Enabled() || own != call.GetCell() || cells.RecoveredUS(own) < call.GetRecoveredUs():
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node does not serve cell %d", call.GetCell())
	case call.GetFromRecoveredUs() < known:
		return wire.Errorf(wire.Code_NOT_AUTHORISED, "the calling node's cell has been recovered from another log: remove the node's data directory, "+
			"or, if this recovery is the later one, repeat it with an --epoch-floor above %d", known)
	case cells.Recovering() && call.GetFrom() != own && method != methodSurvey && method != methodPropose:
		return wire.Errorf(wire.Code_UNAVAILABLE, "it is recovering")
	}
	return nil
}
