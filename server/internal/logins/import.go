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

// importsAtOnce bounds the commands of one request that wait for the log.
const importsAtOnce = 64

// Import runs one step of an import.
func (s *Service) Import(ctx context.Context, from loginop.Sender, step *loginop.Import) (res loginop.ImportResult, err error) {
	if err := checkStep(step); err != nil {
		return res, err
	}
	site, err := s.readSite(ctx, from.Site)
	res.Run, res.Confirms = cmp.Or(step.Run, site.newRunUS), site.isFinal
	switch {
	case err != nil:
	case site.hasServed: // each cell refuses by itself too, but does not know of a logout that another cell has served
		err = &wire.Error{Code: wire.Code_CONDITION_FAILED}
	case !site.isFinal && (step.Live || len(step.Confirm) > 0):
		err = errNotFinal("a live import")
	case step.Run != 0:
		res.Send, res.Next, err = s.runStep(ctx, from, site, step)
	}
	return res, explainImportError(from.Site, err)
}

func checkStep(step *loginop.Import) error {
	count := len(step.Logins) + len(step.Confirm)
	switch {
	case step.Run == 0 && (step.Finish || count > 0), step.Finish && count > 0, count > wire.ImportedLoginsMax:
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"begin an import with an empty body, and then send its run with up to %d logins, or with finish",
			wire.ImportedLoginsMax,
		)
	case slices.ContainsFunc(slices.Concat(step.Logins, step.Confirm), func(l loginop.Imported) bool { return !isHash(l.CookieSHA256) }):
		return wire.Errorf(wire.Code_BAD_REQUEST, "each imported login needs cookie_sha256: the SHA-256 of its cookie, in base64")
	}
	return nil
}

func isHash(b []byte) bool { return len(b) == sha256.Size }

func errNotFinal(subject string) error {
	return wire.Errorf(wire.Code_UPGRADE_NOT_FINAL, "%s needs a complete upgrade: run `baton upgrade finalize`", subject)
}

// runStep first marks the site in all cells. So a cell in which this import stores nothing also refuses the late commands of
// earlier imports.
func (s *Service) runStep(
	ctx context.Context,
	from loginop.Sender,
	site siteState,
	step *loginop.Import,
) (send []int, next string, err error) {
	mark := &wire.MarkSite{Site: from.Site, RunUs: step.Run}
	if step.Live {
		mark.Mark = wire.SiteMark_SITE_MARK_CLOSE
	}
	lacksMark := func(c *wire.SiteState) bool { return c.GetImportRunUs() != step.Run || step.Live && !c.GetIsClosed() }
	if site.isFinal && slices.ContainsFunc(site.cells, lacksMark) {
		if err := s.markSite(ctx, mark); err != nil {
			return nil, "", err
		}
	}
	if !step.Finish {
		if send, err = s.confirmLogins(ctx, from.Site, step); err == nil {
			err = s.importLogins(ctx, from, step)
		}
		return send, "", err
	}
	next, err = s.finishImport(ctx, from.Site, step.Run, step.After)
	if err == nil && next == "" && site.isClosed && !step.Live {
		err = s.markSite(ctx, &wire.MarkSite{Site: from.Site, RunUs: step.Run, Mark: wire.SiteMark_SITE_MARK_OPEN})
	}
	return nil, next, err
}

func explainImportError(site string, err error) error {
	switch code := wire.CodeOf(err); code {
	case wire.Code_CONDITION_FAILED:
		return wire.Errorf(
			code,
			"site %s has served a save, a logout or a revocation, so an import could undo a logout, or another import has begun since "+
				"this one. To start over while the former store serves your real users, run `baton logins reset`. Move back only if "+
				"Baton serves them",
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
	c := newSaveCommand(
		&loginop.Save{User: l.User, Value: &l.Value, Fields: l.Fields, TTLMS: l.TTLMS, ExactTTL: true, DeadlineMS: l.DeadlineMS},
	)
	c.Session = loginID(from.Site, api.HandleOf(l.CookieSHA256))
	c.NewVerifier = l.CookieSHA256
	c.Token = from.Caller.GetCredential()
	c.Imported = &wire.ImportedLogin{RunUs: runUS, TtlLeftUs: ttlLeftUS(l), Tag: l.Tag}
	return newSave(from.Caller, c)
}

func ttlLeftUS(l *loginop.Imported) uint64 {
	if l.TTLMS == 0 {
		return 0
	}
	return min(l.TTLLeftMS, wire.TTLNeverUS/1000) * 1000
}

// confirmLogins returns the indexes of the logins that must be sent. Those include the logins that are moving to another cell.
func (s *Service) confirmLogins(ctx context.Context, site string, step *loginop.Import) (send []int, _ error) {
	byCell := map[uint32][]int{}
	s.cfg.View(func(st *state.Reader) {
		for i, l := range step.Confirm {
			cell, _ := st.Cells().CellOf(loginID(site, api.HandleOf(l.CookieSHA256)))
			byCell[cell] = append(byCell[cell], i)
		}
	})
	for cell, indexes := range byCell {
		c := &wire.ConfirmLogins{Site: site, RunUs: step.Run}
		for _, i := range indexes {
			l := &step.Confirm[i]
			if len(l.Tag) > wire.ImportTagBytesMax {
				return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the tag of an imported login has at most %d bytes", wire.ImportTagBytesMax)
			}
			c.Logins = append(c.Logins, &wire.ConfirmedLogin{
				Verifier:   l.CookieSHA256,
				Tag:        l.Tag,
				TtlUs:      ttlToUS(l.TTLMS),
				TtlLeftUs:  ttlLeftUS(l),
				DeadlineUs: deadlineToUS(l.DeadlineMS),
			})
		}
		res, err := s.commitIn(ctx, cell, &wire.Command{Kind: &wire.Command_ConfirmLogins{ConfirmLogins: c}})
		if err != nil {
			return nil, err
		}
		for _, i := range res.GetSkipped() {
			send = append(send, indexes[i])
		}
	}
	slices.Sort(send)
	return send, nil
}

// finishImport ends the logins that earlier imports have stored and the import runUS has not, because their users may have
// logged out in between. It looks at one page of the site's logins, behind the session id after, and returns the after of the
// next page, or "".
func (s *Service) finishImport(ctx context.Context, site string, runUS uint64, after string) (next string, err error) {
	ids, next, err := s.cfg.Listing.ListSite(ctx, state.Page{Prefix: api.SitePrefix(site), After: after, Limit: pageMax})
	if err != nil {
		return "", err
	}
	// This replica spares the others a look at the logins that it knows to be of this import.
	ids = slices.DeleteFunc(ids, func(id string) (isOfImport bool) {
		s.cfg.View(func(st *state.Reader) {
			login := st.Header(id)
			isOfImport = login != nil && login.ImportRunUS == runUS
		})
		return isOfImport
	})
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
