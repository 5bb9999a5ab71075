package server_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/authorize"
)

// addClub adds the type club, which admits the users whom somebody has invited.
func addClub(mux *handlers.Mux) {
	mux.HandleType("club:", handlers.SessionType{
		TTL: time.Hour,
		Authorize: func(v *handlers.View, r handlers.AccessRequest) (baton.Permission, error) {
			if _, isGuest := v.Get(strconv.Quote(r.User)); isGuest {
				return baton.PermitCall, nil
			}
			return 0, nil
		},
	})
	mux.Handle("invite", func(tx *handlers.Tx, user []byte) ([]byte, error) { return nil, tx.Put(string(user), nil) })
	mux.Handle("remove", func(tx *handlers.Tx, user []byte) ([]byte, error) {
		tx.Delete(string(user))
		return nil, nil
	})
}

// P7: five seconds after his removal, a guest gets nothing more, at any port and in any cell.
func TestAccessFollowsThePresentRules(t *testing.T) {
	t.Parallel()
	a := startCellsWithJWT(t)
	bob := a.jwtWithClaim("bob", "role")("guest")
	overHTTP := apiClient{t: t, addr: a.User[0]}.with("Baton-Credentials", bob)
	for cell := range 2 {
		id := findIDInCell("club:", cell)
		_, _, err := a.Nodes[0].OpenSession(a.ctx, server.SessionOptions{ID: id, Identity: "ada"})
		rig.Must(t, err)
		call := func(method string) {
			_, err := a.Nodes[0].Call(a.ctx, id, method, []byte(`"bob"`))
			rig.Must(t, err)
		}
		call("invite")
		overQUIC, err := a.clientWith(bob, a.User[0]).Join(a.ctx, id, baton.JoinOptions{})
		rig.Must(t, err)
		listener, err := a.clientWith(bob, a.User[0]).Join(a.ctx, id, baton.JoinOptions{Listen: true})
		rig.Must(t, err)
		overHTTP.expect("200", fmt.Sprintf(`POST %s/calls/invite "cy"`, id))
		events := overHTTP.listen(id + "/pushes")
		checkIsDue := time.After(authorize.RecheckEvery) // until then, the stream trusts the hook's first answer

		call("remove")
		overHTTP.expect("403 permission_denied", fmt.Sprintf(`POST %s/calls/invite "bob"`, id))
		_, err = overQUIC.Call(a.ctx, "invite", []byte(`"bob"`))
		wantCode(t, err, wire.Code_PERMISSION_DENIED)
		select {
		case <-listener.Done():
		case <-a.ctx.Done():
			t.Fatal(context.Cause(a.ctx))
		}
		wantCode(t, listener.Err(), wire.Code_PERMISSION_DENIED)
		<-checkIsDue
		rig.Must(t, a.Nodes[0].Push(a.ctx, id, []byte("private")))
		events.expect("permission_denied")
	}
}
