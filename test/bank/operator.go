package bank

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// RetryHeldWork does what an operator does after a series of crashes: it retries the work of all sessions that is held because
// its owners kept crashing. Other failed work must go on by itself. An error shows in the checks, as work that was not done.
func RetryHeldWork(ctx context.Context, a *admin.Client) {
	sessions, _ := a.Sessions(ctx, admin.SessionFilter{Failures: true})
	for _, s := range sessions {
		info, err := a.Session(ctx, s.ID)
		if err != nil {
			continue
		}
		for _, failure := range info.Contents.Failures {
			if failure.NeedsRetry {
				_, _ = a.RetryFailures(ctx, admin.FailureRequest{ID: s.ID, Failure: failure.ID})
			}
		}
	}
}
