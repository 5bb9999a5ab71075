package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/internal/api"
)

// closesAtOnce bounds the requests in flight of "session close --identity".
const closesAtOnce = 16

// findHeaviestUsers returns the users who store the most bytes. The timeout applies to each request.
func findHeaviestUsers(ctx context.Context, a *admin.Client, timeout time.Duration, limit int) (heaviest []admin.UserUsage, _ error) {
	var req admin.UsersRequest
	for {
		request, cancel := context.WithTimeout(ctx, timeout)
		page, err := a.Users(request, req)
		cancel()
		if err != nil {
			return nil, err
		}
		for _, u := range page {
			heaviest = insertByBytes(heaviest, u, func(u admin.UserUsage) uint64 { return u.Bytes })
			heaviest = heaviest[:min(len(heaviest), limit)]
			req.After = u.Identity
		}
		if len(page) < admin.UsersPage {
			return heaviest, nil
		}
	}
}

// warnOfFullQuotas names the openers of an extract's sessions who are above their quota. A session that was restored or
// imported counts wholly for its opener, also with what others had added.
func warnOfFullQuotas(ctx context.Context, con *console, a *admin.Client, extract *restore.Extract) {
	const checkedMax = 100
	request, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()
	limits, err := a.Limits(request)
	var heaviest []admin.UserUsage
	if limits.Identity.Bytes != 0 {
		heaviest, err = findHeaviestUsers(ctx, a, defaultTimeout, checkedMax)
	}
	if err != nil {
		con.logf("warning: cannot check the users' quotas: %v", err)
	}
	full := map[string]uint64{}
	for _, u := range heaviest {
		if u.Bytes > limits.Identity.Bytes {
			full[u.Identity] = u.Bytes
		}
	}
	for s, err := range extract.Sessions() {
		if err != nil || len(full) == 0 {
			return
		}
		if bytes, ok := full[s.Identity]; ok {
			con.logf("warning: user %q has %s, which is above the quota: raise the setting identity-bytes", s.Identity, formatSize(bytes))
			delete(full, s.Identity)
		}
	}
}

func printHeaviestUsers(ctx context.Context, con *console, a *admin.Client, timeout time.Duration, limit int) error {
	heaviest, err := findHeaviestUsers(ctx, a, timeout, limit)
	if err != nil {
		return err
	}
	printList(con, heaviest, printTable, "USER SESSIONS BYTES", func(u admin.UserUsage) []string {
		return []string{u.Identity, formatInt(u.Sessions), formatSize(u.Bytes)}
	})
	return nil
}

// userClosing holds the flags of "session close --identity".
type userClosing struct {
	identity string
	// site selects the user's logins. It is needed if several sites have a user of that name, who may be different persons.
	site string
	// byMessages includes the sessions that the user's messages have opened. One of those may be somebody else's inbox.
	byMessages  bool
	isConfirmed bool
}

// run closes the sessions that the user has opened, and her logins. It keeps those to which the user has only written.
func (c userClosing) run(ctx context.Context, con *console, a *admin.Client, timeout time.Duration) error {
	var ids []string
	var sponsored, written int
	logins := map[string][]string{} // by site
	for s, err := range eachSession(ctx, a, timeout, admin.SessionFilter{Identity: c.identity}) {
		switch {
		case err != nil:
			return err
		case s.User == c.identity:
			site, _, _ := api.CutLoginID(s.ID)
			logins[site] = append(logins[site], s.ID)
		case s.Identity == c.identity, c.byMessages && s.Sponsor == c.identity:
			ids = append(ids, s.ID)
		case s.Sponsor == c.identity:
			sponsored++
		default:
			written++
		}
	}
	sites := slices.Sorted(maps.Keys(logins))
	if len(sites) > 1 && c.site == "" {
		err := fmt.Errorf("the sites %s each have a user %q: name hers with --site", strings.Join(sites, ", "), c.identity)
		return usageError{err, "baton session close"}
	}
	for _, site := range sites {
		if c.site == "" || site == c.site {
			con.logf("%d of these sessions are logins at the site %s", len(logins[site]), site)
			ids = append(ids, logins[site]...)
		}
	}
	if sponsored > 0 {
		con.logf("%d sessions that the user's messages have opened stay, because others may use them: --by-messages closes them", sponsored)
	}
	if written > 0 {
		con.logf("%d sessions of others keep the user's data: `baton session list --identity` names them", written)
	}
	if !c.isConfirmed {
		err := fmt.Errorf("%q has opened %d sessions: add --yes to delete them, with what others have stored there", c.identity, len(ids))
		return usageError{err, "baton session close"}
	}
	if err := closeSessions(ctx, a, timeout, ids); err != nil {
		return err
	}
	if err := c.discardDeadLetters(ctx, a, timeout); err != nil {
		return err
	}
	if err := checkSelection(c.identity, len(ids)+sponsored+written == 0, "baton session close"); err != nil {
		return err
	}
	con.print(
		map[string]int{"closed": len(ids), "kept": sponsored + written},
		func(w io.Writer) { fmt.Fprintf(w, "closed %d\n", len(ids)) },
	)
	return nil
}

// discardDeadLetters deletes the messages that the user has caused and that could not be delivered, because they have her data.
func (c userClosing) discardDeadLetters(ctx context.Context, a *admin.Client, timeout time.Duration) error {
	for letter, err := range eachDeadLetter(ctx, a, timeout) {
		if err == nil && letter.User == c.identity && letter.IdempotencyKey == "" {
			request, cancel := context.WithTimeout(ctx, timeout)
			err = a.ResolveDeadLetter(request, admin.DeadLetterRequest{ID: letter.ID, Discard: true})
			cancel()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func closeSessions(ctx context.Context, a *admin.Client, timeout time.Duration, ids []string) error {
	closes, ctx := errgroup.WithContext(ctx)
	closes.SetLimit(closesAtOnce)
	for _, id := range ids {
		closes.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			err := a.CloseSession(ctx, admin.SessionAct{ID: id})
			if backend.IsGone(err) {
				return nil
			}
			return err
		})
	}
	return closes.Wait()
}
