package cells

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// pageBytes is the size from which an ImportSessions gets no further content. With one more row it
// still leaves space for the largest parcel.
const pageBytes = 128 << 10

var (
	methodExport    = peer.Method[*wire.ExportReq, *wire.ExportResp]{Name: "cell.export", ServedBy: peer.LeaderOfCell}
	methodMigration = peer.Method[*wire.MigrationReq, *wire.Migration]{Name: "cell.migration", ServedBy: peer.NodeOfCell}
	methodMissing   = peer.Method[*wire.MissingImports, *wire.MissingImports]{
		Name:           "cell.missing",
		ServedBy:       peer.LeaderOfCell,
		DuringRecovery: true,
	}
)

// importPages collects the content of ImportSessions commands, and commits them one after the other.
type importPages struct {
	*mover
	ctx     context.Context
	handoff *wire.Handoff
	page    *wire.ImportSessions
	bytes   int
	// whole is set if all items of a parcel are sent, although a copy has sent them. copied lists the parcels that rely on one.
	whole  bool
	copied []string
	err    error // of the first commit that failed; later content is dropped
}

func (m *mover) newImportPages(ctx context.Context, h *wire.Handoff) *importPages {
	return &importPages{mover: m, ctx: ctx, handoff: h, page: &wire.ImportSessions{}}
}

// added accounts for content that the caller has added to the page, and commits the page if it is full.
func (p *importPages) added(content proto.Message) {
	if p.bytes += proto.Size(content); p.bytes >= pageBytes {
		p.flush()
	}
}

// take returns the page as a command, and begins the next page.
func (p *importPages) take() *wire.ImportSessions {
	page := p.page
	p.client.read(func(cells state.Cells) { cells.Address(page, p.handoff) })
	p.page, p.bytes = &wire.ImportSessions{}, 0
	return page
}

// flush commits the page, unless it is empty, and returns the first error so far.
func (p *importPages) flush() error {
	if p.bytes == 0 {
		return p.err
	}
	cmd := &wire.Command{Kind: &wire.Command_ImportSessions{ImportSessions: p.take()}}
	if p.err != nil {
		return p.err
	}
	res, err := p.client.commit(p.ctx, p.handoff.GetTarget(), cmd)
	if res.GetCode() == wire.Code_RETRY { // the target's roster is behind (C8)
		if err = p.exchange.sync(p.ctx, p.handoff.GetTarget()); err == nil {
			_, err = p.client.commit(p.ctx, p.handoff.GetTarget(), cmd)
		}
	}
	p.err = err
	return err
}

// addParcel adds an exported session after its rows and records, and returns the parcel or nil. It commits the pages
// that these fill. The caller must call added or take next.
func (p *importPages) addParcel(session string) (parcel *wire.Parcel) {
	rows := state.ParcelReader{Whole: p.whole}
	for more := true; more && p.err == nil; {
		p.client.read(func(cells state.Cells) {
			if !proto.Equal(cells.Own().GetOutgoing(), p.handoff) && !cells.Unreconciled() {
				parcel = nil
			} else if parcel == nil {
				parcel = cells.Parcel(session)
			}
			if more = parcel != nil; more {
				var added int
				added, more = rows.Read(cells, parcel, p.page, pageBytes-p.bytes)
				p.bytes += added
			}
		})
		if more || parcel != nil && p.bytes+proto.Size(parcel) > wire.ParcelBytesMax {
			p.flush()
		}
	}
	if parcel != nil {
		p.page.Parcels = append(p.page.Parcels, parcel)
	}
	if rows.UsedCopy {
		p.copied = append(p.copied, session)
	}
	return parcel
}

// addParcels adds exported sessions, and commits all pages.
func (p *importPages) addParcels(sessions []string) error {
	for _, id := range sessions {
		if parcel := p.addParcel(id); parcel != nil {
			p.added(parcel)
		}
	}
	return p.flush()
}

// sendParcels imports exported sessions. If the target has lost items of a copy, in a recovery, it sends them all again.
func (m *mover) sendParcels(ctx context.Context, h *wire.Handoff, sessions []string) error {
	pages := m.newImportPages(ctx, h)
	if err := pages.addParcels(sessions); err != nil || len(pages.copied) == 0 {
		return err
	}
	missing, err := m.findMissing(ctx, h, pages.copied)
	if err != nil {
		return err
	}
	pages.whole = true
	return pages.addParcels(missing)
}

// sendRecordsWithoutRow sends the records of ceded slots that no parcel has carried. No command changes them any more.
func (m *mover) sendRecordsWithoutRow(ctx context.Context, h *wire.Handoff) error {
	pages := m.newImportPages(ctx, h)
	for row := range scan(m.client, h, state.Cells.ScanRecords) {
		pages.page.Rows = append(pages.page.Rows, row)
		pages.added(row)
	}
	for v := range scan(m.client, h, state.Cells.ScanRevocations) {
		pages.page.Revocations = append(pages.page.Revocations, v)
		pages.added(v)
	}
	return pages.flush()
}

// findMissing returns the sessions that the target of h has not imported, as far as its leader has applied.
func (m *mover) findMissing(ctx context.Context, h *wire.Handoff, sessions []string) ([]string, error) {
	resp, err := Call(ctx, m.client, h.GetTarget(), methodMissing, &wire.MissingImports{Handoff: h, Sessions: sessions})
	return resp.GetSessions(), err
}

func (m *mover) serveMissing(_ context.Context, req *wire.MissingImports) (*wire.MissingImports, error) {
	m.client.read(func(cells state.Cells) {
		if proto.Equal(cells.Own().GetIncoming(), req.GetHandoff()) {
			req.Sessions = slices.DeleteFunc(req.Sessions, cells.HasImported)
			req.Imported = uint64(cells.Imported())
		}
	})
	return req, nil
}

// Export commits the pivot of a move from another cell in that cell's log. If it succeeds, the response has the
// import, which this cell's roster is new enough for. A repeat gets the same outcome.
func (c *Client) Export(ctx context.Context, source uint32, pivot *wire.CommitPivot) (*wire.ExportResp, error) {
	req := &wire.ExportReq{Pivot: pivot}
	c.read(func(cells state.Cells) { req.Roster = cells.Versions() })
	return Call(ctx, c, source, methodExport, req)
}

func (m *mover) serveExport(ctx context.Context, req *wire.ExportReq) (*wire.ExportResp, error) {
	results, err := m.client.Propose(ctx, m.client.ID(), &wire.Command{Kind: &wire.Command_Pivot{Pivot: req.GetPivot()}})
	if err != nil {
		return nil, err
	}
	resp := &wire.ExportResp{Result: results[0]}
	if resp.Result.GetCode() != wire.Code_OK {
		return resp, nil
	}
	var h *wire.Handoff
	m.client.read(func(cells state.Cells) { h = cells.Own().GetOutgoing() })
	pages := m.newImportPages(ctx, h)
	if parcel := pages.addParcel(resp.Result.GetMigration().GetSession()); parcel.GetMigration() != req.GetPivot().GetMigration() {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node does not have the parcel")
	}
	if pages.err != nil {
		return nil, pages.err
	}
	resp.Import = pages.take()
	resp.Import.Live, resp.Import.Warm = true, req.GetPivot().GetWarm()
	theirs := versionMap(req.GetRoster())
	if slices.ContainsFunc(resp.Import.GetRoster(), func(v *wire.CellVersion) bool { return v.GetVersion() > theirs[v.GetCell()] }) {
		err = m.exchange.sync(ctx, h.GetTarget())
	}
	return resp, err
}

// Migration returns a migration of another cell, as one of its nodes has applied it. It fails with UNKNOWN_MIGRATION
// if the migration ended long ago.
func (c *Client) Migration(ctx context.Context, source uint32, id uint64) (*wire.Migration, error) {
	return Call(ctx, c, source, methodMigration, &wire.MigrationReq{Migration: id})
}

func (m *mover) serveMigration(_ context.Context, req *wire.MigrationReq) (found *wire.Migration, err error) {
	m.client.cfg.View(func(st *state.Reader) {
		switch found = st.Migration(req.GetMigration()); {
		case found != nil:
		case st.Index() < req.GetMigration()>>state.PositionBits:
			err = wire.Errorf(wire.Code_UNAVAILABLE, "this node has not applied the migration yet")
		default:
			err = wire.Errorf(wire.Code_UNKNOWN_MIGRATION, "the migration ended long ago")
		}
	})
	return found, err
}
