package server

import (
	"cmp"
	"context"
	"slices"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/leader/cells"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/access"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	listLimitDefault = 100
	listLimitMax     = 1000
)

// ListOptions selects a page of sessions; see [Node.ListSessions]. The zero value selects the first page of all sessions.
type ListOptions struct {
	// Identity, if set, selects the sessions that were opened with it.
	Identity string
	// Prefix selects the ids that begin with it.
	Prefix string
	// After is the last id of the previous page.
	After string
	// Limit is the most ids on the page, up to 1,000. The default is 100.
	Limit int
}

// ListSessions returns a page of the ids of the sessions in all cells, in ascending order of their bytes. more reports whether
// further sessions follow. It reads indexes, wakes no session and writes nothing to the log.
//
// A page has each session that existed throughout the call. While slots move to another cell, it may also have sessions
// of these slots that have just ended. ListSessions fails with BAD_REQUEST, with UNAVAILABLE without a quorum, and with
// RETRY if a cell is down.
func (n *Node) ListSessions(ctx context.Context, o ListOptions) (ids []string, more bool, err error) {
	switch {
	case o.Limit < 0 || o.Limit > listLimitMax:
		return nil, false, wire.Errorf(wire.Code_BAD_REQUEST, "a limit is 1 to %d", listLimitMax)
	case !access.ValidIdentity(o.Identity) || max(len(o.Prefix), len(o.After)) > wire.SessionIDBytesMax || !utf8.ValidString(o.Prefix) || !utf8.ValidString(o.After):
		return nil, false, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"an identity has at most %d bytes of UTF-8, and an id or its prefix %d",
			wire.IdentityBytesMax,
			wire.SessionIDBytesMax,
		)
	}
	limit := cmp.Or(o.Limit, listLimitDefault)
	o.Limit = limit + 1
	pages, err := ctxerr.Do(ctx, func() ([]cellPage, error) { return n.listInAllCells(ctx, o) })
	if err != nil {
		return nil, false, err
	}
	if len(pages) > 1 && !coverAllSlots(pages) {
		return nil, false, wire.Errorf(wire.Code_RETRY, "sessions have moved to another cell during the request: retry")
	}
	for _, p := range pages {
		ids = append(ids, p.IDs...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[:min(len(ids), limit)], len(ids) > limit, nil
}

// cellPage holds the session ids that one cell contributes to a page of a list, and the slots that these ids cover.
type cellPage struct {
	IDs   []string
	Slots [][2]uint32 // first and count
}

// callList requests a cell's part of a page.
var callList = peer.Method[ListOptions, cellPage]{Name: "cell.list", ServedBy: peer.NodeOfCell, Lane: peer.GatewayLane}

// listInAllCells returns the pages of all cells, this cell's first.
func (n *Node) listInAllCells(ctx context.Context, o ListOptions) ([]cellPage, error) {
	own, err := n.serveList(ctx, o) // first, because it catches up with the list of cells
	if err != nil {
		return nil, err
	}
	var others []uint32
	n.cluster.FSM().View(func(st *store.Reader) {
		for _, m := range st.Cells().List().GetMembers() {
			if m.GetId() != st.Cells().ID() {
				others = append(others, m.GetId())
			}
		}
	})
	pages := append([]cellPage{own}, make([]cellPage, len(others))...)
	calls, ctx := errgroup.WithContext(ctx)
	for i, cell := range others {
		calls.Go(func() (err error) {
			pages[1+i], err = cells.Try(ctx, n.cells, cell, callList, 0, o)
			return err
		})
	}
	return pages, calls.Wait()
}

func (n *Node) serveList(ctx context.Context, o ListOptions) (page cellPage, err error) {
	if err := n.worker.Router().CatchUpPassively(ctx); err != nil {
		return page, err
	}
	n.cluster.FSM().View(func(st *store.Reader) {
		page.IDs, err = st.ListSessions(o.Identity, store.Page{Prefix: o.Prefix, After: o.After, Limit: o.Limit}), st.Cells().CheckServing()
		for _, r := range st.Cells().Own().GetSlots() {
			page.Slots = append(page.Slots, [2]uint32{r.GetFirst(), r.GetCount()})
		}
	})
	return page, err
}

// coverAllSlots reports false if a handoff has ended between the reads of its target and of its source.
func coverAllSlots(pages []cellPage) bool {
	var covered [wire.Slots]bool
	for _, p := range pages {
		for _, r := range p.Slots {
			for slot := r[0]; slot < min(r[0]+r[1], wire.Slots); slot++ {
				covered[slot] = true
			}
		}
	}
	return !slices.Contains(covered[:], false)
}
