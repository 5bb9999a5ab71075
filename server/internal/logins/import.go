package logins

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	importedLoginsMax = 256
	// importsAtOnce bounds the commands of one request that wait for the log.
	importsAtOnce = 64
)

// Import runs one step of an import. It returns the import's run and, if another last step must follow, the After of that step.
func (s *Service) Import(ctx context.Context, from loginop.Sender, step *loginop.Import) (run uint64, next string, _ error) {
	newRun, err := s.checkImport(ctx, from.Site)
	switch count := len(step.Logins); {
	case err != nil:
	case step.Run == 0 && (step.Finish || count > 0), step.Finish && count > 0, count > importedLoginsMax:
		err = wire.Errorf(
			wire.Code_BAD_REQUEST,
			"begin an import with an empty body, and then send its run with up to %d logins, or with finish",
			importedLoginsMax,
		)
	case step.Finish:
		next, err = s.finishImport(ctx, from.Site, step.Run, step.After)
	default:
		err = s.importLogins(ctx, from, step)
	}
	return cmp.Or(step.Run, newRun), next, explainImportError(from.Site, err)
}

func explainImportError(site string, err error) error {
	switch code := wire.CodeOf(err); code {
	case wire.Code_CONDITION_FAILED:
		return wire.Errorf(
			code,
			"site %[1]s has served requests, so an import could undo a logout, or another import has begun since this one. "+
				"To start over, stop the site and run `baton logins reset %[1]s`, which ends all its logins",
			site,
		)
	case wire.Code_BUDGET_EXCEEDED:
		return wire.Errorf(
			code,
			"the logins do not fit the disk budget, of which anonymous ones get a quarter: raise disk-budget, and import again",
		)
	}
	return err
}

func (s *Service) importLogins(ctx context.Context, from loginop.Sender, step *loginop.Import) (err error) {
	ops := make([]loginop.Op, len(step.Logins))
	for i := range step.Logins {
		if ops[i], err = prepareImport(from, &step.Logins[i], step.Run); err != nil {
			return err
		}
	}
	saves, ctx := errgroup.WithContext(ctx)
	saves.SetLimit(importsAtOnce)
	for _, op := range ops {
		saves.Go(func() error {
			resp, err := s.cfg.SendToLeader(ctx, op.Req)
			if reply := resp.GetReply(); reply.GetCode() != wire.Code_OK {
				return &wire.Error{Code: reply.GetCode(), Message: reply.GetMessage()}
			}
			return err
		})
	}
	return saves.Wait()
}

func prepareImport(from loginop.Sender, l *loginop.Imported, runUS uint64) (loginop.Op, error) {
	if len(l.CookieSHA256) != sha256.Size {
		return loginop.Op{}, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"each imported login needs cookie_sha256: the SHA-256 of its cookie, in base64",
		)
	}
	c := newSaveCommand(
		&loginop.Save{User: l.User, Value: &l.Value, Fields: l.Fields, TTLMS: l.TTLMS, ExactTTL: true, DeadlineMS: l.DeadlineMS},
	)
	c.Session = loginID(from.Site, api.HandleOf(l.CookieSHA256))
	c.NewVerifier = l.CookieSHA256
	c.Token = from.Caller.GetCredential()
	c.Imported = &wire.ImportedLogin{RunUs: runUS}
	if l.TTLMS != 0 {
		c.Imported.TtlLeftUs = min(l.TTLLeftMS, wire.TTLNeverUS/1000) * 1000
	}
	return newSave(from.Caller, c)
}

// checkImport returns a number for a new import of a site's logins. It fails with CONDITION_FAILED if the site has served in
// any cell. Each cell refuses imported logins by itself too, but it does not know of a logout that another cell has served.
func (s *Service) checkImport(ctx context.Context, site string) (runUS uint64, _ error) {
	check := &wire.Command{Kind: &wire.Command_CheckImport{CheckImport: &wire.CheckImport{Site: site}}}
	for _, cell := range s.cfg.Cells.IDs() {
		results, err := s.cfg.Cells.Propose(ctx, cell, check)
		if err != nil {
			return 0, err
		}
		if err := refusal(results[0]); err != nil {
			return 0, err
		}
		runUS = max(runUS, results[0].GetTimeUs())
	}
	return runUS, nil
}

// finishImport ends the logins that earlier imports have stored and the import runUS has not, because their users may have
// logged out in between. It looks at one page of the site's logins, behind the session id after, and returns the after of the
// next page, or "".
func (s *Service) finishImport(ctx context.Context, site string, runUS uint64, after string) (next string, err error) {
	ids, next, err := s.cfg.Listing.ListSite(ctx, state.Page{Prefix: api.SitePrefix(site), After: after, Limit: pageMax})
	if err != nil {
		return "", err
	}
	for batch := range slices.Chunk(ids, wire.EndedLoginsMax) {
		if _, err := s.endInCells(ctx, batch, func(ids []string) *wire.Command {
			c := &wire.EndSiteLogins{Site: site, Sessions: ids, ImportRunUs: runUS}
			return &wire.Command{Kind: &wire.Command_EndSiteLogins{EndSiteLogins: c}}
		}); err != nil {
			return "", err
		}
	}
	return next, nil
}
