package admin

import "context"

// UsersPage is the most users that one call of Users returns.
const UsersPage = 1000

// UsersRequest is the request of Users.
type UsersRequest struct {
	After string `json:"after,omitempty"` // only names above
}

// UserUsage is what counts towards a user's quotas, summed over the cells.
type UserUsage struct {
	Identity string `json:"identity"`
	Sessions int64  `json:"sessions"`
	Bytes    uint64 `json:"bytes"` // also those in the sessions of others
}

// Users returns a page of the users who store anything, by name. The last page has fewer than UsersPage.
func (a *Client) Users(ctx context.Context, req UsersRequest) ([]UserUsage, error) {
	return call(ctx, a, MethodUsers, req)
}
