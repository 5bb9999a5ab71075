package httpapi

import (
	"net/http"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// serveClose checks the caller's access on a current state, because the owner does not.
func (x *exchange) serveClose() error {
	var life wire.Life
	var session state.Summary
	err := x.api.auth.checkCurrent(x.ctx, x.subject(), func(st replica) error {
		life = st.Location(x.session).Life()
		session, _ = st.Session(x.session)
		return x.who.checkAccess(st, x.session)
	})
	if err == nil && x.who.token == nil && x.api.cfg.RefusesClose(x.session, session.IsNew, x.who.grant, x.who.permission) {
		return wire.ErrClosesTyped
	}
	var key *wire.KeyedCall
	if x.key != "" {
		key = wire.NewKeyedClose(x.session, x.who.external(), x.key)
	}
	if err == nil {
		err = x.api.cfg.Sessions.CloseLife(x.ctx, x.session, life, key)
	}
	if key != nil && isFinalRefusal(err) {
		_, err = x.recordRefusal(&wire.RecordRefusal{Key: key, IsClose: true}, err)
	}
	if err == nil {
		x.write(http.StatusNoContent, nil, nil)
	}
	return err
}
