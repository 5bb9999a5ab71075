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
	// A back end's key is also bound if there is no session, so that a late copy of the request closes none.
	if x.key != "" && (err == nil || isGone(err) && x.who.token != nil) {
		life, err = x.bindClose(life, err)
	}
	if err == nil {
		err = x.api.cfg.Sessions.CloseLife(x.ctx, x.session, life)
	}
	if err == nil {
		x.write(http.StatusNoContent, nil, nil)
	}
	return err
}

// bindClose returns the session that the first request with the idempotency key has found, or an error if that
// request has found none. This request has found the session found, or has failed with gone.
func (x *exchange) bindClose(found wire.Life, gone error) (wire.Life, error) {
	bind := &wire.BindClose{Session: x.session, FirstEpoch: found.FirstEpoch, Key: wire.NewKeyedClose(x.session, x.who.external(), x.key)}
	var res *wire.Result
	err := retryWhileDown(x.ctx, func() (err error) {
		res, err = x.api.cfg.Views.cells.ProposeForSession(x.ctx, &wire.Command{Kind: &wire.Command_BindClose{BindClose: bind}})
		return err
	})
	switch {
	case err != nil:
	case res.GetCode() != wire.Code_OK:
		err = wire.Errorf(res.GetCode(), "the idempotency key cannot be recorded at present: retry")
	case res.GetEpoch() == 0 && gone != nil:
		err = gone
	case res.GetEpoch() == 0:
		err = wire.Errorf(wire.Code_UNKNOWN_SESSION, "there was no session %q when this idempotency key was first sent", x.session)
	case res.GetDuplicate():
		x.w.Header()["Idempotent-Replayed"] = valueTrue
	}
	return wire.Life{FirstEpoch: res.GetEpoch()}, err
}
