package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// methodAddCell enters a new cell into the first cell's list.
var methodAddCell = peer.Method[*wire.AddCell, *wire.AddCellResp]{Name: "cell.add", ServedBy: peer.AnyNode}

// cellFinder is the part of discovery that concerns cells. Only nodes with the same cell name form or join a
// Raft group together. Nodes of other cells provide addresses, and show that the cluster exists.
type cellFinder struct {
	c       *Cluster
	name    string // of this node's cell; empty for the first
	addWait search // the outcome of the last attempt to add this cell
}

// survey holds the responses of one round of discovery.
type survey struct {
	own, others []*wire.FindResp // from nodes of this cell, and of other cells
	damaged     []*wire.FindResp // from nodes of this cell that run no Raft
	silent      []string         // as of queryPeers
	refused     error
}

// survey queries the peers. Unless it finds a running member of this cell, it also queries the nodes that the
// other cells refer to.
func (f *cellFinder) survey(ctx context.Context) (s survey) {
	answers, silent, refused := f.c.queryPeers(ctx, f.c.peerAddrs())
	s.silent = silent
	if len(answers) == 0 {
		s.refused = refused
	}
	s.add(f.name, answers)
	var referrals []string
	for _, a := range s.others {
		referrals = append(referrals, a.GetReferrals()...)
	}
	referrals = slices.DeleteFunc(referrals, func(addr string) bool {
		return slices.ContainsFunc(answers, func(a *wire.FindResp) bool { return a.GetAddr() == addr })
	})
	if len(referrals) > 0 && !slices.ContainsFunc(s.own, func(a *wire.FindResp) bool { return len(a.GetClusterId()) > 0 }) {
		slices.Sort(referrals)
		answers, _, _ = f.c.queryPeers(ctx, slices.Compact(referrals))
		s.add(f.name, answers)
	}
	return s
}

func (s *survey) add(cell string, answers []*wire.FindResp) {
	for _, a := range answers {
		switch {
		case a.GetCellRemoved(): // a new cell may have its name
		case a.GetDamaged() && a.GetCell() == cell:
			s.damaged = append(s.damaged, a)
		case a.GetCell() != cell:
			s.others = append(s.others, a)
		case !slices.ContainsFunc(s.own, func(b *wire.FindResp) bool { return b.GetNode() == a.GetNode() }):
			s.own = append(s.own, a)
		}
	}
}

// explainForCell adds the likely mistakes to err, the reason why a further cell has too few founders.
func (s survey) explainForCell(cell string, expect int, err error) error {
	if cell == "" || wire.CodeOf(err) != wire.Code_UNAVAILABLE {
		return err
	}
	if expect == 0 {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the cluster has no cell %s: correct --cell, or start the nodes of a new cell with --bootstrap-expect 3",
			cell,
		)
	}
	var others []string
	for _, a := range s.others {
		others = append(others, a.GetName()+" in "+cmp.Or(a.GetCell(), wire.FirstCellName))
	}
	slices.Sort(others)
	return wire.Errorf(wire.Code_UNAVAILABLE, "cell %s: %s; nodes of other cells do not count: %s",
		cell, wire.AsError(err).Message, strings.Join(slices.Compact(others), ", "))
}

// firstLeader returns the response of the first cell's leader, or nil.
func (s survey) firstLeader() *wire.FindResp {
	for _, a := range s.others {
		if a.GetCell() == "" && a.GetLeads() {
			return a
		}
	}
	return nil
}

// describe adds this node's knowledge of cells to its response to req.
func (f *cellFinder) describe(req *wire.FindReq, resp *wire.FindResp) {
	resp.Cell, resp.LogId, resp.CellRemoved = f.name, f.c.record.LogID(), f.c.record.IsCellRemoved()
	if resp.Leads = f.c.group.LeaderTerm() != nil; resp.Leads {
		f.c.fsm.View(func(st *store.Reader) { resp.HasCells = st.Cells().Enabled() })
	}
	if req.GetCell() == f.name || len(resp.GetClusterId()) == 0 {
		return
	}
	f.c.fsm.View(func(st *store.Reader) {
		cells := st.Cells()
		var workers []*wire.WorkerRow
		for _, m := range cells.List().GetMembers() {
			if m.GetName() == req.GetCell() {
				resp.CellListed, workers = true, cells.Record(m.GetId()).GetWorkers()
			}
		}
		if !cells.Enabled() {
			workers = st.Workers()
		} else if len(workers) == 0 {
			workers = cells.Record(wire.FirstCell).GetWorkers()
		}
		for _, w := range workers {
			resp.Referrals = append(resp.Referrals, w.GetEndpoint().MgmtAddr())
		}
		if resp.Leads && req.GetEmpty() {
			resp.NodeNames = foreignNodeNames(cells)
			for _, w := range st.Workers() {
				resp.NodeNames = append(resp.NodeNames, w.GetName())
			}
		}
	})
}

// foreignNodeNames returns the names of the other cells' nodes.
func foreignNodeNames(cells store.Cells) (names []string) {
	for _, r := range cells.Others() {
		for _, w := range r.GetWorkers() {
			names = append(names, w.GetName())
		}
	}
	return names
}

func nodeNameError(name string) error {
	return wire.Errorf(
		wire.Code_NAME_IN_USE,
		"the name %q belongs to a node of another cell: choose another name, or take that node out with `baton raft remove %[1]s`",
		name,
	)
}

func cellRemovedError(cell, dir string) error {
	return wire.Errorf(
		wire.Code_ID_USED,
		"cell %s has been removed from its cluster: remove the data directory %s; the node then starts as a new node",
		cell,
		dir,
	)
}

func cellNameError(cell string) error {
	return wire.Errorf(
		wire.Code_NAME_IN_USE,
		"other nodes have formed a cell named %s: remove this node's data directory, and start it again to join them, or with another --cell",
		cell,
	)
}

// checkLogs fails if this node's cell has been removed, or if two different logs have its name.
func (f *cellFinder) checkLogs(s survey) error {
	mine, holder := f.c.record.GroupID(), "this node"
	if first := s.firstLeader(); mine != nil && first != nil && !first.GetCellListed() {
		return cellRemovedError(f.name, f.c.cfg.Dir)
	}
	for _, a := range s.own {
		switch theirs := slices.Concat(a.GetClusterId(), a.GetLogId()); {
		case len(a.GetClusterId()) == 0:
		case mine == nil:
			mine, holder = theirs, a.GetAddr()
		case !slices.Equal(mine, theirs) && slices.Equal(mine[:min(len(mine), wire.IDBytes)], a.GetClusterId()):
			return wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"%s and %s have different logs of cell %s, which was recovered, or removed and formed again: remove the data directory with the older log",
				holder,
				a.GetAddr(),
				cmp.Or(f.name, wire.FirstCellName),
			)
		}
	}
	return nil
}

// checkJoin fails if this node has bootstrapped a log that lost the race for the cell's name to the log of found.
func (f *cellFinder) checkJoin(found *wire.FindResp) error {
	if servers := f.c.Servers(); f.name != "" && !f.c.record.HasFinalID() && len(servers) > 0 &&
		!slices.Equal(logIDOf(servers), found.GetLogId()) {
		return cellNameError(f.name)
	}
	return nil
}

// checkForm fails unless the empty nodes of this cell may begin a new log.
func (f *cellFinder) checkForm(s survey) error {
	for _, a := range s.others {
		if !a.GetEmpty() && (f.name == "" || a.GetCellListed()) {
			return wire.Errorf(
				wire.Code_NAME_IN_USE,
				"the cluster of %s has a cell named %s, but no node with that cell's data responds: start those nodes, "+
					"or see `baton recover` if their data is lost; a new cell needs another --cell",
				a.GetAddr(),
				cmp.Or(f.name, wire.FirstCellName),
			)
		}
	}
	if f.name == "" {
		return nil
	}
	first := s.firstLeader()
	if first == nil {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cell %s can form only in a running cluster, and the leader of its first cell was not found: %s",
			f.name,
			describeMissing(s.silent),
		)
	}
	founders := append([]*wire.FindResp{{Name: f.c.cfg.Name}}, s.own...)
	for _, founder := range founders {
		name := founder.GetName()
		if slices.Contains(first.GetNodeNames(), name) ||
			slices.ContainsFunc(s.others, func(a *wire.FindResp) bool { return a.GetName() == name }) {
			return nodeNameError(name)
		}
	}
	return f.c.Levels.prepare(first.GetLevel())
}

// logIDOf derives the id of a new cell's log from its founders. The servers cannot change before InitCluster,
// so each leader derives the same id.
func logIDOf(founders []Server) []byte {
	var ids []string
	for _, s := range founders {
		ids = append(ids, s.ID)
	}
	slices.Sort(ids)
	sum := sha256.Sum256([]byte(strings.Join(ids, " ")))
	return sum[:wire.IDBytes]
}

// addCell enters this cell into the first cell's list, and returns the commands with which its log begins.
// The caller retries after an error; a permanent refusal stops the node.
func (f *cellFinder) addCell() (_ []*wire.Command, err error) {
	c := f.c
	defer func() {
		if code := wire.CodeOf(err); code == wire.Code_NAME_IN_USE || code == wire.Code_TOO_MANY {
			c.group.StopOnFatalError(err)
		} else if f.addWait.recordOutcome(err) && c.ctx.Err() == nil {
			c.cfg.Log.Warn("the new cell has not been added to its cluster yet", "why", err)
		}
	}()
	servers := c.Servers()
	s := f.survey(c.ctx)
	if slices.ContainsFunc(s.own, func(a *wire.FindResp) bool { return len(a.GetLogId()) > 0 && f.checkJoin(a) != nil }) {
		return nil, cellNameError(f.name)
	}
	first := s.firstLeader()
	if first == nil || len(servers) == 0 {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the leader of the first cell was not found")
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.Timings.Call)
	defer cancel()
	resp, err := methodAddCell.Call(ctx, c.cfg.Peers, first.GetAddr(), &wire.AddCell{Name: f.name, LogId: logIDOf(servers)})
	return resp.GetCommands(), err
}

// serveAddCell runs on the first cell's leader. It is idempotent.
func (f *cellFinder) serveAddCell(ctx context.Context, req *wire.AddCell) (*wire.AddCellResp, error) {
	c := f.c
	if f.name != "" || c.group.LeaderTerm() == nil {
		return nil, group.ErrNotLeader("")
	}
	results, err := c.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_AddCell{AddCell: req}})
	if err != nil {
		return nil, err
	}
	res := results[0]
	switch code := res.GetCode(); code {
	case wire.Code_OK:
	case wire.Code_NAME_IN_USE:
		return nil, cellNameError(req.GetName())
	default:
		return nil, wire.Errorf(code, "cell %s was refused; a cluster has at most %d cells", req.GetName(), wire.CellsMax)
	}
	if err := c.WaitApplied(ctx, machine{}.IndexOf(res)); err != nil { // leadership may have moved
		return nil, err
	}
	begin := &wire.InitCluster{Cell: &wire.NewCell{Id: res.GetCell(), Name: req.GetName(), LogId: req.GetLogId(), Epochs: res.GetEpoch()}}
	roster := &wire.CopyRoster{ClockUs: c.LogTimeUS()}
	c.fsm.View(func(st *store.Reader) {
		row, cells := st.Cluster(), st.Cells()
		begin.ClusterId, begin.ByteBudget, begin.FeatureLevel = row.GetClusterId(), row.GetByteBudget(), st.FeatureLevel()
		begin.DiskBudget = row.GetDiskBudget()
		begin.LeaseUs = uint64(st.LeaseDuration().Microseconds())
		roster.ClockUs += cells.OpenClockOffsetUS()
		roster.Records = append([]*wire.CellRecord{cells.Record(wire.FirstCell)}, cells.Others()...)
	})
	c.cfg.Log.Info("a cell was added", "cell", req.GetName(), "id", res.GetCell())
	return &wire.AddCellResp{Commands: []*wire.Command{
		{Kind: &wire.Command_InitCluster{InitCluster: begin}}, {Kind: &wire.Command_CopyRoster{CopyRoster: roster}},
	}}, nil
}

// recordRemoval marks the data directory once the roster shows that this cell has been removed. The node keeps
// running, because it may still pass its clients on to other cells.
func (f *cellFinder) recordRemoval() error {
	var removed bool
	f.c.fsm.View(func(st *store.Reader) { removed = st.Cells().List().HasRemoved(st.Cells().ID()) })
	if !removed || f.c.record.IsCellRemoved() {
		return nil
	}
	f.c.cfg.Log.Warn("this node's cell has been removed from the cluster: stop the node, and remove its data directory", "cell", f.name)
	return f.c.record.SetCellRemoved()
}
