package operator

import (
	"context"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The handler of a method covers one cell, and runs on a node of that cell. The function that adds its route
// decides which cell gets a request. In a cluster of one cell, all of these functions are equivalent.

// addRoute makes fn the handler of m. A request goes to the cell that its path names, or else to this node's.
func addRoute[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp]) {
	o.addClusterRoute(methodOf(m), untyped(fn), nil)
}

// addClusterRoute is addRoute, but whole serves the requests whose path names no cell, typically with
// callAllCells.
func addClusterRoute[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn, whole handler[Req, Resp]) {
	o.addClusterRoute(methodOf(m), untyped(fn), untyped(whole))
}

func (o *Operator) addClusterRoute(m method, fn, whole anyHandler) {
	o.addRouteVia(m, fn, func(ctx context.Context, req any) (any, error) {
		name := namedCell(ctx)
		if name == "" && whole != nil {
			return whole(ctx, req)
		}
		return o.callNamedCell(ctx, name, m, req)
	})
}

// addFirstCellRoute makes fn the handler of m. All requests go to the first cell.
func addFirstCellRoute[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp]) {
	o.addFirstCellRoute(methodOf(m), untyped(fn))
}

func (o *Operator) addFirstCellRoute(m method, fn anyHandler) {
	o.addRouteVia(m, fn, func(ctx context.Context, req any) (any, error) { return o.callCell(ctx, wire.FirstCell, m, req) })
}

// addNodeRoute makes fn the handler of m. A request goes to the cell that its path names, or else to the cell of
// the node whose name or id node returns. A request that names no node stays here.
func addNodeRoute[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp], node func(Req) string) {
	o.addNodeRoute(methodOf(m), untyped(fn), func(req any) string { return node(req.(Req)) })
}

func (o *Operator) addNodeRoute(m method, fn anyHandler, node func(any) string) {
	o.addRouteVia(m, fn, func(ctx context.Context, req any) (any, error) {
		if name := namedCell(ctx); name != "" && node(req) != "" {
			return o.callNamedCell(ctx, name, m, req)
		}
		return o.callNodeCell(ctx, node(req), m, req)
	})
}

// addSessionRoute makes fn the handler of m. A request goes to the cell of the session whose id session returns.
// If that session is in another cell, fn must fail with OTHER_CELL or UNKNOWN_SESSION, and have no effect.
func addSessionRoute[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp], session func(Req) string) {
	o.addSessionRoute(methodOf(m), untyped(fn), func(req any) string { return session(req.(Req)) })
}

func (o *Operator) addSessionRoute(m method, fn anyHandler, session func(any) string) {
	o.addRouteVia(m, func(ctx context.Context, req any) (any, error) {
		resp, err := whenServing(o, fn)(ctx, req)
		if wire.CodeOf(err) == wire.Code_UNKNOWN_SESSION {
			if cell, here := o.cells.ofSession(session(req)); !here {
				err = wire.Errorf(wire.Code_OTHER_CELL, "session %q belongs to cell %s", session(req), o.cfg.Cells.Name(cell))
			}
		}
		return resp, err
	}, func(ctx context.Context, req any) (any, error) { return o.callSessionCell(ctx, session(req), m, req) })
}

// addRouteVia makes fn the handler of m within a cell, and via its handler in a cluster of several cells.
func addRouteVia[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn, via handler[Req, Resp]) {
	o.addRouteVia(methodOf(m), untyped(fn), untyped(via))
}

func (o *Operator) addRouteVia(m method, fn, via anyHandler) {
	inCell := o.addCellMethod(m, fn)
	serve := whenReady(o, func(ctx context.Context, req any) (resp any, err error) {
		if o.cells.enabled() {
			return via(ctx, req)
		}
		if _, err := o.cells.findID(namedCell(ctx)); err != nil {
			return resp, err
		}
		return inCell(ctx, req)
	})
	o.addLocalRoute(m, jsonRoute(m.request, serve))
	o.handlers[m.Path] = serve
}

// addLocalRoute makes the node that receives a request for m serve it.
func (o *Operator) addLocalRoute(m method, serve route) {
	o.routes[m.Path] = guardedRoute{access: m.Access, route: serve, needsCurrent: needsCurrentState(m)}
}

// addCellMethod makes fn the handler of m for callCell, without adding a route.
func addCellMethod[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp]) {
	o.addCellMethod(methodOf(m), untyped(fn))
}

// addCellMethod also returns the function that executes m in this node's cell.
func (o *Operator) addCellMethod(m method, fn anyHandler) anyHandler {
	if m.Leader {
		o.serveForwarded(m, o.whenCaughtUp(fn))
		fn = o.viaLeader(m, fn)
	} else {
		o.serveForwarded(m, whenReady(o, fn))
	}
	o.cellHandlers[m.Path] = fn
	return fn
}

// namedCellKey is the context key of the cell that a request's path names.
type namedCellKey struct{}

// namedCell returns the name of the cell in the request's path, or "".
func namedCell(ctx context.Context) string {
	name, _ := ctx.Value(namedCellKey{}).(string)
	return name
}

// callCell executes m in a cell, which may be this node's; on its leader if m.Leader is set. If another cell is
// down or has no leader, it returns RETRY, and nothing was executed.
func callCell[Req, Resp any](ctx context.Context, o *Operator, cell uint32, m admin.Method[Req, Resp], req Req) (Resp, error) {
	return typed[Resp](o.callCell(ctx, cell, methodOf(m), req))
}

func (o *Operator) callCell(ctx context.Context, cell uint32, m method, req any) (any, error) {
	if cell == o.cells.id() {
		return o.cellHandlers[m.Path](ctx, req)
	}
	resp, err := retryWhileNotLeader(ctx, o.cfg.Clock, func(ctx context.Context) (resp any, err error) {
		addr, leads, err := o.cfg.Cells.Health().FindNode(ctx, cell)
		if err != nil {
			return resp, err
		}
		if m.Leader && !leads {
			return resp, errNoLeader
		}
		return m.forward(ctx, o.cfg.Roster.Peers, addr, req)
	})
	if wire.CodeOf(err) == wire.Code_NOT_LEADER {
		err = wire.Errorf(wire.Code_RETRY, "cell %s has no leader at the moment: retry", o.cfg.Cells.Name(cell))
	}
	return resp, err
}

// callNamedCell executes m in the cell with the given name, or in this node's cell for "".
func (o *Operator) callNamedCell(ctx context.Context, name string, m method, req any) (resp any, err error) {
	cell, err := o.cells.findID(name)
	if err != nil {
		return resp, err
	}
	return o.callCell(ctx, cell, m, req)
}

// callNodeCell executes m in the cell of the node with the given name or id. If no cell has that node, it uses
// this node's cell.
func callNodeCell[Req, Resp any](ctx context.Context, o *Operator, node string, m admin.Method[Req, Resp], req Req) (resp Resp, err error) {
	return typed[Resp](o.callNodeCell(ctx, node, methodOf(m), req))
}

func (o *Operator) callNodeCell(ctx context.Context, node string, m method, req any) (resp any, err error) {
	_, cell, err := o.cells.findWorker(node)
	if err != nil && wire.CodeOf(err) != wire.Code_UNKNOWN_WORKER {
		return resp, err
	}
	return o.callCell(ctx, cell, m, req)
}

// methodNextCell returns the cell to try next for a session, after a cell has responded with OTHER_CELL.
var methodNextCell = admin.Method[admin.SessionRef, uint32]{Path: "/next-cell", Access: admin.Inspects}

// callSessionCell executes m in the cell that answers for a session. m must have been added with addSessionRoute.
func callSessionCell[Req, Resp any](
	ctx context.Context,
	o *Operator,
	session string,
	m admin.Method[Req, Resp],
	req Req,
) (resp Resp, err error) {
	return typed[Resp](o.callSessionCell(ctx, session, methodOf(m), req))
}

func (o *Operator) callSessionCell(ctx context.Context, session string, m method, req any) (resp any, err error) {
	err = o.cfg.Cells.Follow(session, func(cell uint32) (next uint32, elsewhere bool, err error) {
		if resp, err = o.callCell(ctx, cell, m, req); wire.CodeOf(err) != wire.Code_OTHER_CELL {
			return 0, false, err
		}
		next, err = callCell(ctx, o, cell, methodNextCell, admin.SessionRef{ID: session})
		return next, true, err
	})
	return resp, err
}

// cellResult is the outcome of a request in one cell.
type cellResult[Resp any] struct {
	cell *wire.CellMember
	resp Resp
	err  error
}

// callAllCells executes m in all cells concurrently, and returns the results in the order of the cells' ids.
func callAllCells[Req, Resp any](ctx context.Context, o *Operator, m admin.Method[Req, Resp], req Req) []cellResult[Resp] {
	return forEachCell(o.cells.members(), func(cell uint32) (Resp, error) { return callCell(ctx, o, cell, m, req) })
}

// forEachCell calls fn for all of cells concurrently.
func forEachCell[Resp any](cells []*wire.CellMember, fn func(cell uint32) (Resp, error)) []cellResult[Resp] {
	results := make([]cellResult[Resp], len(cells))
	var wg sync.WaitGroup
	for i, cell := range cells {
		wg.Go(func() {
			resp, err := fn(cell.GetId())
			results[i] = cellResult[Resp]{cell, resp, err}
		})
	}
	wg.Wait()
	return results
}

// cellDirectory finds cells and their nodes in this node's copy of the roster.
type cellDirectory struct{ cfg *Config }

func (d cellDirectory) read(fn func(state.Cells)) {
	d.cfg.State.View(func(st *state.Reader) { fn(st.Cells()) })
}

// enabled reports whether the cluster has ever had a second cell.
func (d cellDirectory) enabled() (yes bool) {
	d.read(func(cells state.Cells) { yes = cells.Enabled() })
	return yes
}

// id returns the id of this node's cell.
func (d cellDirectory) id() (id uint32) {
	d.read(func(cells state.Cells) { id = cells.ID() })
	return id
}

// ownName returns the name of this node's cell for responses. It is "" until the cluster has had a second cell.
func (d cellDirectory) ownName() (name string) {
	d.read(func(cells state.Cells) { name = cells.Own().GetName() })
	return name
}

// members returns all cells, sorted by id.
func (d cellDirectory) members() (list []*wire.CellMember) {
	d.read(func(cells state.Cells) { list = membersOf(cells) })
	return list
}

// membersOf returns all cells, sorted by id. Without a list of cells it returns the first cell and this one.
func membersOf(cells state.Cells) []*wire.CellMember {
	if list := cells.List(); list != nil {
		return list.GetMembers()
	}
	list := []*wire.CellMember{{Name: wire.FirstCellName, State: wire.CellState_CELL_STATE_ACTIVE}}
	if own := cells.Own(); own != nil {
		list = append(list, &wire.CellMember{Id: own.GetId(), Name: own.GetName(), State: wire.CellState_CELL_STATE_NEW})
	}
	return list
}

// findID returns the id of the cell with the given name, or of this node's cell for "".
func (d cellDirectory) findID(name string) (uint32, error) {
	if name == "" {
		return d.id(), nil
	}
	for _, m := range d.members() {
		if m.GetName() == name {
			return m.GetId(), nil
		}
	}
	return 0, wire.Errorf(wire.Code_UNKNOWN_CELL, "the cluster has no cell %q: `baton cells` lists them", name)
}

// ofSession is state.Cells.CellOf.
func (d cellDirectory) ofSession(session string) (cell uint32, here bool) {
	d.read(func(cells state.Cells) { cell, here = cells.CellOf(session) })
	return cell, here
}

// findWorker is Roster.FindWorker for all cells, and also returns the worker's cell. After UNKNOWN_WORKER, cell is
// this node's.
func (d cellDirectory) findWorker(node string) (found *wire.WorkerRow, cell uint32, err error) {
	found, err = d.cfg.Roster.FindWorker(node)
	d.read(func(cells state.Cells) {
		cell = cells.ID()
		for _, other := range cells.Others() {
			for _, w := range other.GetWorkers() {
				switch {
				case w.GetName() != node && w.GetId() != node:
				case found != nil && cell != other.GetId():
					err = wire.Errorf(
						wire.Code_BAD_REQUEST,
						"several cells have a node %q: use its id, which `baton status --wide` shows",
						node,
					)
					return
				case found == nil || found.GetState() == wire.WorkerState_WORKER_STATE_FENCED:
					found, cell, err = w, other.GetId(), nil
				}
			}
		}
	})
	return found, cell, err
}
