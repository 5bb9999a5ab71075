package logins

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file serves a site that goes back to its former store (G8).

// matchedAtOnce is the size of a group of reads for a match. The last group may exceed listedBytesMax.
const matchedAtOnce = 16

// Match returns the logins whose valid cookies have the first of the given hashes. It fails unless it knows of each whether it
// has ended. It calls reserve for each login, and fails with its error.
func (s *Service) Match(
	ctx context.Context,
	from loginop.Sender,
	hashes [][]byte,
	reserve func(*wire.StoredLogin) error,
) (m loginop.Matches, _ error) {
	if len(hashes) > wire.ImportedLoginsMax || slices.ContainsFunc(hashes, func(h []byte) bool { return !isHash(h) }) {
		return m, wire.Errorf(wire.Code_BAD_REQUEST, "send up to %d hashes: the SHA-256 of each cookie, in base64", wire.ImportedLoginsMax)
	}
	site, err := s.readSite(ctx, from.Site)
	if err != nil {
		return m, err
	}
	if err := checkMayMoveBack(from.Site, site); err != nil {
		return m, err
	}
	m.ImportedUS, m.Users = site.lastRunUS, site.users
	s.cfg.View(func(st *state.Reader) { m.Cluster = hex.EncodeToString(st.Cluster().GetClusterId()) })
	bytes := 0
	for group := range slices.Chunk(hashes, matchedAtOnce) {
		if bytes > listedBytesMax {
			break
		}
		results, err := s.readByHashes(ctx, from, group)
		if err != nil {
			return m, err
		}
		for _, res := range results {
			if err := cmp.Or(res.Err, reserve(res.Login)); err != nil {
				return m, err
			}
			bytes += res.Login.Bytes()
		}
		m.Logins = append(m.Logins, results...)
	}
	return m, nil
}

// checkMayMoveBack refuses a site whose logins may be older than those of its former store.
func checkMayMoveBack(name string, site siteState) error {
	switch {
	case !site.isFinal:
		return errNotFinal("the way back")
	case site.isClosed:
		return wire.Errorf(wire.Code_CONDITION_FAILED, "site %s has moved back already, or has not finished its move to this cluster", name)
	case !site.hasServed:
		return wire.Errorf(
			wire.Code_CONDITION_FAILED,
			"site %s has served no save or logout here. If its name and the cluster are right, its former store is up to date: "+
				"run `baton logins reset %[1]s --yes`, or else a later deploy could undo that store's logouts",
			name,
		)
	}
	return nil
}

func (s *Service) readByHashes(ctx context.Context, from loginop.Sender, hashes [][]byte) ([]loginop.Result, error) {
	checks := make([]*loginCheck, len(hashes))
	for i, hash := range hashes {
		op := &wire.LoginOp{Verifier: hash, IsMatch: true}
		checks[i] = &loginCheck{req: newRequest(from.Caller, loginID(from.Site, api.HandleOf(hash)), op)}
	}
	s.checkTogether(ctx, checks)
	results := make([]loginop.Result, len(checks))
	reads, ctx := errgroup.WithContext(ctx)
	for i, c := range checks {
		op := loginop.Op{Req: c.req}
		if results[i] = s.ResultOf(op, c.resp); results[i].Outcome != "" {
			continue
		}
		reads.Go(func() (err error) {
			if results[i], err = s.Serve(ctx, op); err == nil && results[i] == (loginop.Result{}) {
				return wire.Errorf(wire.Code_RETRY, "a login is moving to another cell: retry")
			}
			return err
		})
	}
	return results, reads.Wait()
}

// Leave closes a site whose former store has taken over again. It then serves nothing and matches nothing, and accepts imports.
func (s *Service) Leave(ctx context.Context, name string) error {
	site, err := s.readSite(ctx, name)
	switch {
	case err != nil:
		return err
	case !site.isFinal:
		return errNotFinal("the way back")
	}
	err = s.markSite(ctx, &wire.MarkSite{Site: name, RunUs: site.lastRunUS + 1, Mark: wire.SiteMark_SITE_MARK_LEAVE})
	if wire.CodeOf(err) == wire.Code_CONDITION_FAILED {
		return wire.Errorf(wire.Code_CONDITION_FAILED, "site %s has been imported or reset meanwhile", name)
	}
	return err
}
