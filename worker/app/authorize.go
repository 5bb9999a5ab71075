package app

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// anyField stands for all fields of the state in the reply of authorize.
const anyField = "*"

// Authorize implements handler.Authorizer. It first asks the Go handlers that are compiled into the node. Only if they
// have no authorization hook for the session, it asks an app, which is a separate process that serves the session's type.
func (r Router) Authorize(v *handler.View, s handler.SessionInfo) (wire.Permission, error) {
	permission, err := r.Application.Authorize(v, s)
	if err != handler.ErrNoAuthorizer || !r.isServedByApps(v.Session()) {
		return permission, err
	}
	var answer struct {
		Permission string `json:"permission"`
		// Fields names the fields of the state that the hook has read. If it is missing, the hook has read all that it has got.
		Fields []string `json:"fields"`
	}
	asking := &run{pool: r.Pool, view: v, req: &request{Kind: kindAuthorize, Name: "authorize", Opener: s.Opener}}
	asking.recording, asking.isOwners = v.Recording(s.Reads), s.IsOwners
	if err := asking.ask(&answer); err != nil {
		return 0, err
	}
	s.Reads.AddKey(VersionKey)
	if answer.Fields == nil && asking.hasMissed {
		s.Reads.AddScan(wire.AppPrefix, "")
	}
	for _, field := range answer.Fields {
		if field == anyField {
			s.Reads.AddScan(wire.AppPrefix, "")
		} else {
			s.Reads.AddKey(wire.AppPrefix + field)
		}
	}
	for permission := wire.Permission_PERMISSION_LISTEN; permission <= wire.Permission_PERMISSION_CLOSE; permission++ {
		if answer.Permission == permission.Label() {
			return permission, nil
		}
	}
	if answer.Permission != "" {
		return 0, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"invalid permission %q: use listen, call or close",
			wire.Clip(answer.Permission, labelBytesMax),
		)
	}
	return 0, nil
}

// AuthorizeOpen implements handler.Authorizer.
func (r Router) AuthorizeOpen(v *handler.View) (time.Duration, error) {
	ttl, err := r.Application.AuthorizeOpen(v)
	if err != handler.ErrNoAuthorizer || !r.isServedByApps(v.Session()) {
		return ttl, err
	}
	var answer struct {
		TTLMS   float64 `json:"ttl_ms"`
		Forever bool    `json:"forever"`
	}
	asking := &run{pool: r.Pool, view: v, req: &request{Kind: kindAuthorizeOpen, Name: "authorizeOpen"}}
	if err := asking.ask(&answer); err != nil {
		return 0, err
	}
	if answer.Forever {
		return wire.TTLNever, nil
	}
	return milliseconds(answer.TTLMS), nil
}

// ask runs the hook authorize or authorizeOpen in an app, and decodes the hook's reply into answer. If the app needs a
// newer version of the session's state, ask has the session migrated and returns handler.ErrUpgraded, so that the
// caller tries again with a new view.
func (r *run) ask(answer any) error {
	reply, err := r.execute()
	if err == handler.ErrNeedsUpgrade && !r.isOwners {
		err = cmp.Or(r.pool.awaitMigration(r.view.Context(), r.view.Session()), handler.ErrUpgraded)
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(reply, answer)
}

func (r *request) isOfLogin() bool { return r.Kind == kindAuthorize || r.Kind == kindAuthorizeOpen }

// onlyReads reports whether the request is a query or an authorization, whose handler cannot change the session.
func (r *request) onlyReads() bool { return r.Kind == kindQuery || r.isOfLogin() }
