package operator

import (
	"context"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// cellAdmin serves the methods that list, balance and remove cells.
type cellAdmin struct {
	cfg *Config
	dir cellDirectory
}

// callCellStatus returns a leader's report on its own cell. The first cell's leader also lists the other cells.
var callCellStatus = peer.Method[struct{}, admin.CellsStatus]{Name: "node.cell-status", ServedBy: peer.AnyNode}

func (o *Operator) addCellRoutes() {
	c := cellAdmin{cfg: &o.cfg, dir: o.cells}
	callCellStatus.Register(o.cfg.Services, whenReady(o, c.reportAsLeader))
	addCellMethod(o, methodNextCell, func(_ context.Context, ref admin.SessionRef) (uint32, error) {
		cell, _ := o.cells.ofSession(ref.ID)
		return cell, nil
	})
	addRoute(o, admin.MethodCells, asHandler(c.list))
	addFirstCellRoute(o, admin.MethodBalanceCells, c.balance)
	addFirstCellRoute(o, admin.MethodRemoveCell, c.remove)
	addFirstCellRoute(o, admin.MethodPauseHandoffs, c.pause)
}

// list combines the first cell's list with a report from the leader of each cell.
func (c cellAdmin) list(ctx context.Context) admin.CellsStatus {
	out := c.readRoster()
	if !c.dir.enabled() {
		out.Cells[0], out.Settled = c.addLocalFigures(out.Cells[0]), true
		return out
	}
	reports := forEachCell(c.dir.members(), func(cell uint32) (admin.CellsStatus, error) { return c.fetchReport(ctx, cell) })
	first := reports[0]
	if first.err == nil {
		out = first.resp // this node's roster may not show the latest change yet
	}
	for _, r := range reports[1:] {
		i := slices.IndexFunc(out.Cells, func(s admin.CellStatus) bool { return s.ID == r.cell.GetId() })
		if i >= 0 && r.err == nil && len(r.resp.Cells) == 1 {
			own := r.resp.Cells[0]
			own.State, own.Share = out.Cells[i].State, out.Cells[i].Share
			out.Cells[i] = own
		}
	}
	out.Settled = first.err == nil && !slices.ContainsFunc(out.Cells, func(s admin.CellStatus) bool {
		return s.Slots != s.Share || s.Handoff != nil || s.State == admin.CellLeaving
	})
	return out
}

func (c cellAdmin) fetchReport(ctx context.Context, cell uint32) (admin.CellsStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*cells.FindTimeout)
	defer cancel()
	addr, err := c.findLeader(ctx, cell)
	if err != nil {
		return admin.CellsStatus{}, err
	}
	return callCellStatus.Call(ctx, c.cfg.Roster.Peers, addr, struct{}{})
}

// findLeader returns the address of a cell's leader. It does not wait for an election.
func (c cellAdmin) findLeader(ctx context.Context, cell uint32) (string, error) {
	addr, leads, err := c.dir.cfg.Cells.Health().FindNode(ctx, cell)
	if err == nil && !leads {
		err = errNoLeader
	}
	return addr, err
}

// reportAsLeader serves callCellStatus.
func (c cellAdmin) reportAsLeader(ctx context.Context, _ struct{}) (admin.CellsStatus, error) {
	id := c.dir.id()
	if id == wire.FirstCell { // a new leader may not have applied the last change of the list
		if err := c.cfg.CatchUp(ctx); err != nil {
			return admin.CellsStatus{}, err
		}
	}
	out := c.readRoster()
	if id != wire.FirstCell {
		out.Cells = slices.DeleteFunc(out.Cells, func(s admin.CellStatus) bool { return s.ID != id })
	}
	if len(out.Cells) > 0 { // otherwise this cell has been removed
		out.Cells[0] = c.addLocalFigures(out.Cells[0])
	}
	return out, nil
}

// readRoster describes the cells as far as this node's roster does.
func (c cellAdmin) readRoster() (out admin.CellsStatus) {
	c.dir.read(func(all state.Cells) {
		shares := cells.Shares(all)
		out.Paused = all.List().GetPaused()
		for _, m := range membersOf(all) {
			record := all.Record(m.GetId())
			s := admin.CellStatus{
				Name: m.GetName(), ID: m.GetId(), State: strings.ToLower(strings.TrimPrefix(m.GetState().String(), "CELL_STATE_")),
				Slots: record.SlotCount(), Share: shares[m.GetId()], Nodes: workerNames(record.GetWorkers()),
			}
			if h := record.GetOutgoing(); h != nil {
				s.Handoff = &admin.Handoff{
					To:        all.List().Member(h.GetTarget()).GetName(),
					FirstSlot: int(h.GetFirst()),
					Slots:     int(h.GetCount()),
				}
			}
			if !all.Enabled() {
				s.Slots, s.Share = wire.Slots, wire.Slots
			}
			out.Cells = append(out.Cells, s)
		}
	})
	return out
}

// addLocalFigures completes the description of this node's cell.
func (c cellAdmin) addLocalFigures(s admin.CellStatus) admin.CellStatus {
	leader, _ := c.cfg.Group.Leader()
	s.Reachable, s.Leader, s.Nodes = leader != "", c.cfg.Roster.WorkerName(leader), workerNames(c.cfg.Roster.Workers())
	s.Obstacle = c.cfg.CellStats().Obstacle
	c.cfg.State.View(func(st *state.Reader) {
		s.Sessions = st.Counts().Sessions
		if h := st.Cells().Own().GetOutgoing(); h != nil && s.Handoff != nil {
			s.Handoff.Moved, s.Handoff.Remaining = st.Cells().Exported(), st.Cells().SessionsIn(h)
		}
	})
	return s
}

func workerNames(workers []*wire.WorkerRow) []string {
	names := make([]string, len(workers))
	for i, w := range workers {
		names[i] = w.GetName()
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// balance makes all new cells active. It refuses while one of them is down, because an active cell can be
// removed only with its own consent.
func (c cellAdmin) balance(ctx context.Context, _ struct{}) (none struct{}, err error) {
	if err := c.cfg.CatchUp(ctx); err != nil {
		return none, err
	}
	fresh := slices.DeleteFunc(
		slices.Clone(c.dir.members()),
		func(m *wire.CellMember) bool { return m.GetState() != wire.CellState_CELL_STATE_NEW },
	)
	var cmds []*wire.Command
	for _, r := range forEachCell(fresh, func(cell uint32) (string, error) { return c.findLeader(ctx, cell) }) {
		name := r.cell.GetName()
		if r.err != nil {
			return none, wire.Errorf(
				wire.Code_RETRY,
				"the new cell %s is unreachable or has no leader: start its nodes, or run `baton cells remove %s`",
				name,
				name,
			)
		}
		cmds = append(cmds, setCellState(r.cell.GetId(), wire.CellState_CELL_STATE_ACTIVE))
	}
	return none, c.commit(ctx, cmds...)
}

func (c cellAdmin) remove(ctx context.Context, ref admin.CellRef) (none struct{}, err error) {
	if err := c.cfg.CatchUp(ctx); err != nil {
		return none, err
	}
	cell, err := c.dir.findID(ref.Cell)
	if err != nil {
		return none, err
	}
	if cell == wire.FirstCell {
		return none, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the first cell cannot be removed, because it holds the list of cells and the settings: name another cell",
		)
	}
	return none, c.commit(ctx, setCellState(cell, wire.CellState_CELL_STATE_LEAVING))
}

func (c cellAdmin) pause(ctx context.Context, req admin.HandoffPause) (none struct{}, err error) {
	if err := c.cfg.CatchUp(ctx); err != nil {
		return none, err
	}
	if !c.dir.enabled() {
		return none, wire.Errorf(wire.Code_BAD_REQUEST, "the cluster has only one cell, so it has no handoffs")
	}
	return none, c.commit(ctx, &wire.Command{Kind: &wire.Command_PauseHandoffs{PauseHandoffs: &wire.PauseHandoffs{Paused: req.Paused}}})
}

func setCellState(cell uint32, state wire.CellState) *wire.Command {
	return &wire.Command{Kind: &wire.Command_SetCellState{SetCellState: &wire.SetCellState{Cell: cell, State: state}}}
}

// commit commits changes of the list of cells, and returns the first refusal as an error.
func (c cellAdmin) commit(ctx context.Context, cmds ...*wire.Command) error {
	if len(cmds) == 0 {
		return nil
	}
	results, err := c.cfg.Group.ProposeWait(ctx, cmds...)
	for _, res := range results {
		if code := res.GetCode(); code != wire.Code_OK {
			return wire.Errorf(code, "the list of cells has changed meanwhile: see `baton cells`")
		}
	}
	return err
}
