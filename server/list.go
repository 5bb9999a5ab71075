package server

import (
	"context"
	"encoding/json"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/listing"
)

// ListOptions selects a page of sessions; see [Node.ListSessions]. The zero value selects the first page of all sessions.
type ListOptions struct {
	// Identity, if set, selects the sessions that were opened with it.
	Identity string
	// Tag, if set, selects the sessions whose [handlers.Listing] has it. Identity must then be empty, and Prefix must contain a
	// whole type, as "chat:" does.
	Tag string
	// OpenedBy narrows the list of a tag such as "user:ada": "user" selects the sessions that ada has opened, and
	// "others" selects the rest.
	OpenedBy string
	// Prefix selects the ids that begin with it.
	Prefix string
	// After is the Next of the previous page.
	After string
	// Limit is the most sessions on the page, up to 1,000. The default is 100, and the page of a tag never has more.
	Limit int
}

// ListedSession is a session in a list. Only the list of a tag has Order and Summary.
type ListedSession struct {
	ID      string
	Order   int64
	Summary json.RawMessage // nil if the listing has none
}

// SessionPage is a part of a list of sessions.
type SessionPage struct {
	Sessions []ListedSession
	// Next is the ListOptions.After of the next page, and is empty on the last page. A page may have fewer sessions than
	// its limit, or none, and still have a Next.
	Next string
}

// ListSessions returns a page of the sessions in all cells. The list of a tag begins with the highest order. Equal
// orders, and other lists, are sorted by the bytes of the ids. It reads indexes, wakes no session and writes nothing to
// the log. No list has the logins of web servers.
//
// A page has each session that existed throughout the call. A session whose order changes between two pages may be
// missed or repeated. While slots move to another cell, a page may also have sessions of these slots that have just
// ended. ListSessions fails with BAD_REQUEST, with UNAVAILABLE without a quorum, and with RETRY if a cell is down.
func (n *Node) ListSessions(ctx context.Context, o ListOptions) (SessionPage, error) {
	page, err := n.listSessions(ctx, listing.Options(o), nil)
	out := SessionPage{Next: page.Next}
	for _, s := range page.Sessions {
		out.Sessions = append(out.Sessions, ListedSession(s))
	}
	return out, err
}

// listSessions returns a page for a user, or for a back end if user is nil.
func (n *Node) listSessions(ctx context.Context, o listing.Options, user *wire.Grant) (listing.Page, error) {
	return ctxerr.Do(ctx, func() (listing.Page, error) { return listing.Cells(n.listInAllCells).List(ctx, o, user) })
}

// callList requests a cell's part of a page.
var callList = peer.Method[listing.Request, listing.CellPage]{
	Name:       "cell.list",
	ServedBy:   peer.NodeOfCell,
	Lane:       peer.GatewayLane,
	HasOptions: true,
}

// listInAllCells returns the pages of all cells, this cell's first.
func (n *Node) listInAllCells(ctx context.Context, r listing.Request) ([]listing.CellPage, error) {
	own, err := n.serveList(ctx, r) // first, because it catches up with the list of cells
	if err != nil {
		return nil, err
	}
	var others []uint32
	n.cluster.FSM().View(func(st *state.Reader) {
		for _, m := range st.Cells().List().GetMembers() {
			if m.GetId() != st.Cells().ID() {
				others = append(others, m.GetId())
			}
		}
	})
	pages := append([]listing.CellPage{own}, make([]listing.CellPage, len(others))...)
	var calls errgroup.Group
	for i, cell := range others {
		calls.Go(func() (err error) {
			pages[1+i], err = cells.Try(ctx, n.cells, cell, callList, 0, r)
			return err
		})
	}
	return pages, calls.Wait()
}

func (n *Node) serveList(ctx context.Context, r listing.Request) (listing.CellPage, error) {
	if err := n.worker.Router().CatchUpPassively(ctx); err != nil {
		return listing.CellPage{}, err
	}
	return listing.ReadCell(n.cluster.FSM().View, r)
}
