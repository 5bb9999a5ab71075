package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

// closesAtOnce bounds the requests in flight of "session close --identity".
const closesAtOnce = 16

// printHeaviestUsers prints the users who store the most bytes. The timeout applies to each request.
func printHeaviestUsers(ctx context.Context, con *console, a *admin.Client, timeout time.Duration, limit int) error {
	var heaviest []admin.UserUsage
	var req admin.UsersRequest
	for {
		request, cancel := context.WithTimeout(ctx, timeout)
		page, err := a.Users(request, req)
		cancel()
		if err != nil {
			return err
		}
		for _, u := range page {
			heaviest = insertByBytes(heaviest, u, func(u admin.UserUsage) uint64 { return u.Bytes })
			heaviest = heaviest[:min(len(heaviest), limit)]
			req.After = u.Identity
		}
		if len(page) < admin.UsersPage {
			break
		}
	}
	printList(con, heaviest, printTable, "USER SESSIONS BYTES", func(u admin.UserUsage) []string {
		return []string{formatName(u.Identity), formatInt(u.Sessions), formatSize(u.Bytes)}
	})
	return nil
}

// closeSessionsOfUser closes the sessions that a user has opened. It keeps the others that count for the user, also those
// that the user's messages have opened, because such a session may be somebody else's inbox.
func closeSessionsOfUser(
	ctx context.Context,
	con *console,
	a *admin.Client,
	timeout time.Duration,
	identity string,
	isConfirmed bool,
) error {
	var ids []string
	kept := 0
	for s, err := range eachSession(ctx, a, timeout, admin.SessionFilter{Identity: identity}) {
		switch {
		case err != nil:
			return err
		case s.Identity == identity:
			ids = append(ids, s.ID)
		default:
			kept++
		}
	}
	if !isConfirmed {
		err := fmt.Errorf("%q has opened %d sessions: add --yes to delete them, with what others have stored there", identity, len(ids))
		return usageError{err, "baton session close"}
	}
	closes, ctx := errgroup.WithContext(ctx)
	closes.SetLimit(closesAtOnce)
	for _, id := range ids {
		closes.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			err := a.CloseSession(ctx, admin.SessionAct{ID: id})
			switch baton.CodeOf(err) {
			case baton.CodeUnknownSession, baton.CodeSessionClosed, baton.CodeSessionExpired:
				return nil
			}
			return err
		})
	}
	if err := closes.Wait(); err != nil {
		return err
	}
	con.print(map[string]int{"closed": len(ids), "kept": kept}, func(w io.Writer) { fmt.Fprintf(w, "closed %d\n", len(ids)) })
	if kept > 0 {
		con.logf("the user has also stored data in %d other sessions: `baton session list --identity` names them", kept)
	}
	return nil
}
