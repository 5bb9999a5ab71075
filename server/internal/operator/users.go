package operator

import (
	"cmp"
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/store/state"
)

func (o *Operator) listUsers(_ context.Context, req admin.UsersRequest) ([]admin.UserUsage, error) {
	users := []admin.UserUsage{}
	o.cfg.State.View(func(st *state.Reader) {
		for _, u := range st.Users(req.After, admin.UsersPage) {
			users = append(users, admin.UserUsage{Identity: u.Identity, Sessions: u.Sessions, Bytes: uint64(u.Bytes)})
		}
	})
	return users, nil
}

// listUsers sums the cells' pages. Each cell's page reaches at least as far as the merged one, so the sums are complete.
func (a allCells) listUsers(ctx context.Context, req admin.UsersRequest) ([]admin.UserUsage, error) {
	parts, err := mergeLists(ctx, a.o, admin.MethodUsers, req, 0, func(a, b admin.UserUsage) int {
		return cmp.Compare(a.Identity, b.Identity)
	})
	users := []admin.UserUsage{}
	for i, part := range parts {
		if i == 0 || part.Identity != parts[i-1].Identity {
			users = append(users, admin.UserUsage{Identity: part.Identity})
		}
		sum := &users[len(users)-1]
		sum.Sessions += part.Sessions
		sum.Bytes += part.Bytes
	}
	return users[:min(len(users), admin.UsersPage)], err
}

// sessionsOfUser returns a page of the sessions that count for a user, each with that user's bytes.
func sessionsOfUser(st *state.Reader, identity string, page state.Page) (rows []state.Summary) {
	for _, s := range st.SessionsOfUser(identity, page.After, page.Limit) {
		row, _ := st.Session(s.ID)
		row.Bytes = uint64(s.Bytes)
		rows = append(rows, row)
	}
	return rows
}
