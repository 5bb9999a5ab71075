package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// methodAddCell asks the leader of the cluster's first cell, which keeps the list of all cells, to add a new cell. The
// response holds the commands with which the new cell's log begins.
var methodAddCell = peer.Method[*wire.AddCell, *wire.AddCellResp]{Name: "cell.add", ServedBy: peer.AnyNode}

// cellFinder is the part of discovery that concerns cells. Only nodes with the same cell name form or join a
// Raft group together. Nodes of other cells provide addresses, and show that the cluster exists.
type cellFinder struct {
	c *Cluster
	// name is the name of this node's cell. It is empty for the cluster's first cell.
	name string
	// addWait holds the error of the last attempt to add this new cell to the cluster's list of cells.
	addWait search
}

// survey holds the responses of one round of discovery.
type survey struct {
	// own holds the responses of this cell's intact nodes, and others the responses of the nodes of other cells.
	own, others []*wire.FindResp
	// damaged holds the responses of this cell's nodes that run no Raft, because their files are damaged.
	damaged []*wire.FindResp
	// silent lists the addresses that have not responded, each with the reason, as text for error messages.
	silent []string
	// refused is set if no node has responded, and at least one has refused this node permanently.
	refused error
}

// survey sends a discovery request to all known addresses, and sorts the responses by cell. If no node of this cell
// responds that belongs to a cluster already, survey also queries the addresses that the nodes of other cells suggest.
func (f *cellFinder) survey(ctx context.Context) (s survey) {
	answers, silent, refused := f.c.queryPeers(ctx, f.c.peerAddrs())
	s.silent = silent
	if len(answers) == 0 {
		s.refused = f.c.fatalRefusal(ctx, refused)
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
		case a.GetCellRemoved(): // ignore the nodes of a removed cell: a new cell may have the same name
		case a.GetDamaged() && a.GetCell() == cell:
			s.damaged = append(s.damaged, a)
		case a.GetCell() != cell:
			s.others = append(s.others, a)
		case !slices.ContainsFunc(s.own, func(b *wire.FindResp) bool { return b.GetNode() == a.GetNode() }):
			s.own = append(s.own, a)
		}
	}
}

// explainForCell takes the error that too few nodes were found to form the named cell, and points the operator to the
// likely mistakes: a misspelled --cell, a missing --bootstrap-expect, or nodes that were started in another cell. The
// argument expect is Config.Expect. Other errors, and all errors of the first cell, are returned unchanged.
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

// describe fills in the fields about cells in resp, this node's response to the discovery request req. If the caller
// belongs to another cell, the response also says whether the cluster lists that cell, and suggests addresses: of that
// cell's nodes if any are known, and otherwise of the first cell's nodes.
func (f *cellFinder) describe(req *wire.FindReq, resp *wire.FindResp) {
	resp.Cell, resp.LogId, resp.CellRemoved = f.name, f.c.record.LogID(), f.c.record.IsCellRemoved()
	if resp.Leads = f.c.group.LeaderTerm() != nil; resp.Leads {
		f.c.fsm.View(func(st *state.Reader) { resp.HasCells = st.Cells().Enabled() })
	}
	if req.GetCell() == f.name || len(resp.GetClusterId()) == 0 {
		return
	}
	f.c.fsm.View(func(st *state.Reader) {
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
func foreignNodeNames(cells state.Cells) (names []string) {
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
		"the name %q belongs to a node of another cell: choose another name, or take that node out with `baton leave --dead %[1]s`",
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

// checkLogs fails if the responses in s show that this node's cell has been removed from the cluster. It also fails if
// nodes with this cell's name belong to two different Raft groups, as after a recovery that left old nodes running.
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

// checkJoin fails with NAME_IN_USE if two sets of nodes have bootstrapped a new cell of the same name, and this node is
// in the set that has lost the race. found is the discovery response of a node whose cell the cluster has accepted.
func (f *cellFinder) checkJoin(found *wire.FindResp) error {
	if servers := f.c.Servers(); f.name != "" && !f.c.record.HasFinalID() && len(servers) > 0 &&
		!slices.Equal(logIDOf(servers), found.GetLogId()) {
		return cellNameError(f.name)
	}
	return nil
}

// checkForm returns nil if the responses in s allow this cell's nodes, which have no data, to bootstrap a Raft group.
// It fails if the cluster already has this cell, whose data would then be replaced by an empty log. For any cell but
// the first, it also fails if the first cell's leader has not responded, or if a node's name is in use in another cell.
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

// logIDOf derives the id of a new cell's Raft log from the ids of the servers that have bootstrapped the cell. The
// servers cannot change before the cell's first entry is committed, so each leader derives the same id, and can repeat
// its predecessor's request to add the cell.
func logIDOf(founders []Server) []byte {
	var ids []string
	for _, s := range founders {
		ids = append(ids, s.ID)
	}
	slices.Sort(ids)
	sum := sha256.Sum256([]byte(strings.Join(ids, " ")))
	return sum[:wire.IDBytes]
}

// addCell runs on the leader of a newly bootstrapped cell. It asks the first cell's leader to add this cell to the
// cluster, and returns the commands with which this cell's log begins. The caller retries after an error. If the name
// is taken, or the cluster has too many cells, addCell stops the node.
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

// serveAddCell runs on the first cell's leader. It commits the addition of a new cell, and returns the commands with
// which that cell's log begins; they carry the cluster's id, its settings and its list of cells. Repeating a request
// adds the cell only once.
func (f *cellFinder) serveAddCell(ctx context.Context, req *wire.AddCell) (*wire.AddCellResp, error) {
	c := f.c
	if f.name != "" || c.group.LeaderTerm() == nil {
		return nil, group.ErrNotLeader("")
	}
	hasAddress := false
	c.fsm.View(func(st *state.Reader) { hasAddress = st.Worker(c.cfg.ID) != nil })
	if !hasAddress { // the new cell's roster would have no address of this cell, and neither could reach the other
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the leader of the first cell has not registered yet")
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
	c.fsm.View(func(st *state.Reader) {
		row, cells := st.Cluster(), st.Cells()
		begin.ClusterId, begin.RedisBudget, begin.FeatureLevel = row.GetClusterId(), row.GetRedisBudget(), st.FeatureLevel()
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

// recordRemoval checks whether the replicated list of cells shows this node's cell as removed. If so, it marks the data
// directory, so that the node cannot start again. The running node is not stopped, because it may still pass its
// clients on to other cells.
func (f *cellFinder) recordRemoval() error {
	var removed bool
	f.c.fsm.View(func(st *state.Reader) { removed = st.Cells().List().HasRemoved(st.Cells().ID()) })
	if !removed || f.c.record.IsCellRemoved() {
		return nil
	}
	f.c.cfg.Log.Warn("this node's cell has been removed from the cluster: stop the node, and remove its data directory", "cell", f.name)
	return f.c.record.SetCellRemoved()
}
