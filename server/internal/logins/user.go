package logins

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file lists and ends the logins of a user.

const (
	// listedLoginsMax and listedBytesMax bound a page of a user's logins. The last group of reads may exceed listedBytesMax.
	listedLoginsMax = 256
	listedBytesMax  = 1 << 20
	// listedAtOnce is the size of a group of reads for a list.
	listedAtOnce = 8
	// pageMax is the most logins that are listed before they are ended.
	pageMax = 4 * wire.EndedLoginsMax
	// attemptsMax and retryPause let a request outlast the moment in which a login or its slot is between two cells.
	attemptsMax = 20
	retryPause  = 100 * time.Millisecond
)

// List returns a page of a user's logins, whose handles follow after, and the after of the next page, if there is one. It calls
// reserve for each login as that arrives, one call at a time, and fails with its error.
func (s *Service) List(
	ctx context.Context,
	from loginop.Sender,
	user, after string,
	reserve func(*wire.StoredLogin) error,
) (page []loginop.Listed, next string, _ error) {
	ids, next, err := s.listIDs(
		ctx,
		user,
		state.Page{Prefix: api.SitePrefix(from.Site), After: loginID(from.Site, after), Limit: listedLoginsMax},
	)
	if err != nil {
		return nil, "", err
	}
	for read, bytes := 0, 0; read < len(ids); {
		if bytes > listedBytesMax {
			next = ids[read-1]
			break
		}
		group := ids[read:min(read+listedAtOnce, len(ids))]
		logins, err := s.readLoginsOf(ctx, from.Caller, user, group, reserve)
		if err != nil {
			return nil, "", err
		}
		for _, l := range logins {
			if l.Outcome == loginop.Done { // the others have ended, or have another user by now
				page = append(page, loginop.Listed{Handle: l.Handle, Login: l.Login})
				bytes += l.Login.Bytes()
			}
		}
		read += len(group)
	}
	_, next, _ = api.CutLoginID(next)
	return page, next, nil
}

// readLoginsOf reads logins of a user in parallel.
func (s *Service) readLoginsOf(
	ctx context.Context,
	caller *wire.ExternalCaller,
	user string,
	ids []string,
	reserve func(*wire.StoredLogin) error,
) ([]loginop.Result, error) {
	var mu sync.Mutex
	results := make([]loginop.Result, len(ids))
	reads, ctx := errgroup.WithContext(ctx)
	for i, id := range ids {
		reads.Go(func() error {
			res, err := s.Serve(ctx, loginop.Op{Req: newRequest(caller, id, &wire.LoginOp{User: user})})
			if err := cmp.Or(err, res.Err); err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if err = reserve(res.Login); err == nil {
				results[i] = res
			}
			return err
		})
	}
	return results, reads.Wait()
}

// listIDs returns a page of the session ids of a user's logins, and the After of the next page, if there is one.
func (s *Service) listIDs(ctx context.Context, user string, p state.Page) (ids []string, next string, err error) {
	err = s.retry(ctx, func() (err error) {
		ids, next, err = s.cfg.Listing.ListLogins(ctx, user, p)
		return err
	})
	return ids, next, err
}

// SitesOf returns the sites at which a user of that name has logins. With an error, it returns those that it has found.
func (s *Service) SitesOf(ctx context.Context, user string) (sites []string, failure error) {
	for p := (state.Page{Prefix: api.LoginPrefix, Limit: 1}); ; {
		ids, _, err := s.cfg.Listing.ListLogins(ctx, user, p)
		if err != nil && len(ids) == 0 && len(sites) == 0 {
			ids, _, err = s.listIDs(ctx, user, p)
		}
		failure = cmp.Or(failure, err)
		if len(ids) == 0 {
			return sites, failure
		}
		site, _, _ := api.CutLoginID(ids[0])
		sites = append(sites, site)
		p.After = api.SitePrefix(site) + "~" // beyond all handles
	}
}

// EndOne ends the login with the given handle if it has that user, and reports whether it has. A key is used as in EndAll.
func (s *Service) EndOne(ctx context.Context, from loginop.Sender, user, handle string) (bool, error) {
	if !api.IsHandle(handle) { // it comes from a visitor's form, so any other text only names no login
		return false, nil
	}
	e := ending{Service: s, user: user, once: recordOfEnding(from, user, handle)}
	err := s.retry(ctx, func() error {
		if err := e.endBatch(ctx, []string{loginID(from.Site, handle)}); err != nil {
			return err
		}
		_, err := e.record(ctx, e.count == 0) // a request that has ended nothing needs no record, but may be a repeat
		return err
	})
	return e.count > 0, err
}

// EndAll ends a user's logins at a site, apart from the one with the handle except, and returns their number. A login
// keeps its id when its cookie changes, so none escapes. If a cell does not answer, EndAll ends the logins in the other cells
// before it fails.
//
// If the request has a key, a repeat has the first outcome, and ends no login that has begun since.
func (s *Service) EndAll(ctx context.Context, from loginop.Sender, user, except string) (int, error) {
	e := ending{Service: s, site: from.Site, user: user, except: loginID(from.Site, except), once: recordOfEnding(from, user, "")}
	err := s.retry(ctx, func() error { return e.run(ctx) })
	return e.count, err
}

// recordOfEnding names the idempotency record of a request that ends one login of a user, or all if handle is empty. It
// returns nil if the request has no key.
func recordOfEnding(from loginop.Sender, user, handle string) *wire.RecordEndedLogins {
	if from.Key == "" {
		return nil
	}
	id := loginID(from.Site, api.ParseCookie(handle+" "+user).Handle) // no cookie has a space, so no login has this id
	return &wire.RecordEndedLogins{Session: id, Record: wire.NewKeyedClose(id, from.Caller, from.Key)}
}

func (s *Service) retry(ctx context.Context, attempt func() error) error {
	for n := 1; ; n++ {
		err := attempt()
		if wire.CodeOf(err) != wire.Code_RETRY || n == attemptsMax || env.Sleep(ctx, s.cfg.Clock, retryPause) != nil {
			return err
		}
	}
}

// ending is one request that ends a user's logins.
type ending struct {
	*Service
	site, user, except string
	once               *wire.RecordEndedLogins
	count              int
}

// run makes one pass over the user's logins. It goes on after a cell has failed, and returns the first failure.
func (e *ending) run(ctx context.Context) (failure error) {
	for p := (state.Page{Prefix: api.SitePrefix(e.site), Limit: pageMax}); ; {
		ids, next, err := e.cfg.Listing.ListLogins(ctx, e.user, p)
		failure = cmp.Or(failure, err)
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == e.except })
		if len(ids) > 0 {
			// The order matters. If the request has no outcome after the list was read, all listed logins are older than its outcome.
			isRepeat, err := e.record(ctx, true)
			if isRepeat || err != nil && failure == nil {
				return err
			}
		}
		for batch := range slices.Chunk(ids, wire.EndedLoginsMax) {
			failure = cmp.Or(failure, e.endBatch(ctx, batch))
		}
		if next == "" {
			break
		}
		p.After = next
	}
	if failure == nil {
		_, failure = e.record(ctx, false)
	}
	return failure
}

// record stores the request's outcome, or only looks for it in a dry run. If there is one already, e takes its count.
func (e *ending) record(ctx context.Context, isDryRun bool) (isRepeat bool, _ error) {
	if e.once == nil {
		return false, nil
	}
	c := &wire.RecordEndedLogins{Session: e.once.GetSession(), Record: e.once.GetRecord(), Count: uint64(e.count), DryRun: isDryRun}
	res, err := e.cfg.Cells.ProposeForSession(ctx, &wire.Command{Kind: &wire.Command_RecordEndedLogins{RecordEndedLogins: c}})
	if err = cmp.Or(err, refusal(res)); err != nil {
		return false, err
	}
	if res.GetDuplicate() {
		e.count = int(res.GetEndedLogins())
	}
	return res.GetDuplicate(), nil
}

// endBatch ends up to wire.EndedLoginsMax logins of the user.
func (e *ending) endBatch(ctx context.Context, ids []string) error {
	count, err := e.endInCells(ctx, ids, func(ids []string) *wire.Command {
		return &wire.Command{Kind: &wire.Command_EndUserLogins{EndUserLogins: &wire.EndUserLogins{User: e.user, Sessions: ids}}}
	})
	e.count += count
	return err
}

// endInCells ends up to wire.EndedLoginsMax logins with the commands that newCommand returns, and counts them. Each command goes
// to the cell of the first remaining login, and skips the logins that are elsewhere.
func (s *Service) endInCells(ctx context.Context, ids []string, newCommand func(ids []string) *wire.Command) (count int, failure error) {
	for len(ids) > 0 {
		first := ids[0]
		err := s.cfg.Cells.Follow(first, func(cell uint32) (next uint32, elsewhere bool, _ error) {
			listed := ids
			res, err := s.commitIn(ctx, cell, newCommand(listed))
			if err != nil {
				return 0, false, err
			}
			count += int(res.GetEndedLogins())
			ids = nil
			for _, i := range res.GetSkipped() {
				ids = append(ids, listed[i])
			}
			return res.GetCell(), slices.Contains(ids, first), nil
		})
		if err != nil {
			failure = cmp.Or(failure, err)
			ids = ids[1:]
		}
	}
	return count, failure
}

func refusal(res *wire.Result) error {
	switch code := res.GetCode(); code {
	case wire.Code_OK:
		return nil
	case wire.Code_IDEMPOTENCY_KEY_REUSED:
		return wire.Errorf(code, "the idempotency key was used with another input: use a new key for each request")
	default:
		return wire.Errorf(code, "a cell cannot change the site's logins at the moment: retry")
	}
}
