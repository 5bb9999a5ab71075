package logins

import (
	"cmp"
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// sitePagesMax bounds the work of one call of EndOfSite to a few seconds.
const sitePagesMax = 16

// EndOfSite ends the logins of a site, or only its anonymous ones, whose session ids follow after. It returns their number.
// If more may follow, next is the after of a further call. It fails if a cell does not answer.
func (s *Service) EndOfSite(ctx context.Context, site string, anonymousOnly bool, after string) (count int, next string, _ error) {
	newCommand := func(ids []string) *wire.Command {
		c := &wire.EndSiteLogins{Site: site, Sessions: ids, AnonymousOnly: anonymousOnly}
		return &wire.Command{Kind: &wire.Command_EndSiteLogins{EndSiteLogins: c}}
	}
	for range sitePagesMax {
		p := state.Page{Prefix: api.SitePrefix(site), After: after, Limit: pageMax}
		err := s.retry(ctx, func() (failure error) {
			var ids []string
			ids, after, failure = s.cfg.Listing.ListSite(ctx, p)
			for batch := range slices.Chunk(ids, wire.EndedLoginsMax) {
				ended, err := s.endInCells(ctx, batch, newCommand)
				count += ended
				failure = cmp.Or(failure, err)
			}
			return failure
		})
		if err != nil || after == "" {
			return count, "", err
		}
	}
	return count, after, nil
}

// siteState is what the cells know of a site.
type siteState struct {
	cells []*wire.SiteState // nil for a cell below level 7
	// isFinal is set if all cells have level 7. hasServed and isClosed are set if they are in any cell.
	isFinal, hasServed, isClosed bool
	users                        uint64
	// lastRunUS is the number of the site's latest import. newRunUS is one for a new import, unless the site has served.
	lastRunUS, newRunUS uint64
}

// readSite fails unless each cell answers.
func (s *Service) readSite(ctx context.Context, name string) (site siteState, _ error) {
	check := &wire.Command{Kind: &wire.Command_CheckImport{CheckImport: &wire.CheckImport{Site: name}}}
	for _, cell := range s.cfg.Cells.IDs() {
		res, err := s.commitIn(ctx, cell, check)
		hasServed := res.GetCode() == wire.Code_CONDITION_FAILED
		if err != nil && !hasServed {
			return site, err
		}
		site.cells = append(site.cells, res.GetSite())
		site.hasServed = site.hasServed || hasServed
		site.isClosed = site.isClosed || res.GetSite().GetIsClosed()
		site.users += res.GetSite().GetUsers()
		site.lastRunUS = max(site.lastRunUS, res.GetSite().GetImportRunUs())
		site.newRunUS = max(site.newRunUS, res.GetTimeUs())
	}
	site.isFinal = !slices.Contains(site.cells, nil)
	return site, nil
}

// markSite commits a mark in all cells.
func (s *Service) markSite(ctx context.Context, mark *wire.MarkSite) error {
	for _, cell := range s.cfg.Cells.IDs() {
		if _, err := s.commitIn(ctx, cell, &wire.Command{Kind: &wire.Command_MarkSite{MarkSite: mark}}); err != nil {
			return err
		}
	}
	return nil
}

// commitIn returns a refusal both as the result and as an error.
func (s *Service) commitIn(ctx context.Context, cell uint32, cmd *wire.Command) (*wire.Result, error) {
	results, err := s.cfg.Cells.Propose(ctx, cell, cmd)
	if err != nil {
		return nil, err
	}
	return results[0], refusal(results[0])
}
