package operator

import (
	"context"
	"net/http"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// addRoutes binds each method of the admin API to its handler.
func (o *Operator) addRoutes() {
	keys, access := o.cfg.Keys, o.cfg.Access

	bind(o, admin.MethodStatus, infallible(o.Status))
	bind(o, admin.MethodMembers, infallible(func(context.Context) []admin.Member { return o.listMembers() }))
	bind(o, admin.MethodVerify, o.verify)
	bind(o, admin.MethodOwnershipIntervals, o.listIntervals)
	bind(o, admin.MethodFailovers, o.listFailovers)
	bind(o, admin.MethodLimits, o.getLimits)
	bind(o, admin.MethodSetLimits, o.setLimits)
	o.routes[admin.MethodDebug.Path] = jsonRoute(o.cfg.Local.Debug) // also while the node is starting
	o.routes[admin.MethodBackup.Path] = o.serveBackup

	bind(o, admin.MethodSessions, o.listSessions)
	bind(o, admin.MethodUnownedSessions, o.listUnowned)
	bind(o, admin.MethodSession, o.showSession)
	bind(o, admin.MethodExplain, o.explain)
	bind(o, admin.MethodReadSession, o.readSession)
	bind(o, admin.MethodCloseSession, o.closeSession)
	bind(o, admin.MethodReplaceSecret, access.ReplaceSecret)

	bind(o, admin.MethodClients, access.Clients)
	bind(o, admin.MethodDisconnect, access.Disconnect)
	bind(o, admin.MethodRevocations, access.Revocations)
	bind(o, admin.MethodLiftRevocation, access.LiftRevocation)
	bind(o, admin.MethodConnections, o.listConnections)
	bind(o, admin.MethodMigrateConnection, o.migrateConnection)

	bind(o, admin.MethodMigrate, o.migrateSession)
	bind(o, admin.MethodMigrations, o.listMigrations)
	bind(o, admin.MethodAbortMigration, o.abortMigration)
	bind(o, admin.MethodDrain, o.startDrain)
	bind(o, admin.MethodUndrain, o.undrain)
	bind(o, admin.MethodRebalance, o.rebalance)
	bind(o, admin.MethodJobs, o.listJobs)
	bind(o, admin.MethodUpdateJob, o.updateJob)

	bind(o, admin.MethodFence, o.fence)
	bind(o, admin.MethodKill, o.kill)
	bind(o, admin.MethodLeave, o.leave)
	bind(o, admin.MethodTransferLeader, o.transferLeader)
	bind(o, admin.MethodPromote, o.promote)
	bind(o, admin.MethodReplace, o.replace)
	bind(o, admin.MethodRemoveServer, o.removeServer)

	bind(o, admin.MethodKeys, infallible(keys.Describe))
	bind(o, admin.MethodRotateKeys, keys.Rotate)
	bind(o, admin.MethodWebHashes, o.webHashes)
	bind(o, admin.MethodCreateOpenToken, keys.CreateOpenToken)
	bind(o, admin.MethodJoinTokens, infallible(func(context.Context) []admin.JoinTokenInfo { return keys.JoinTokens() }))
	bind(o, admin.MethodCreateJoinToken, keys.CreateJoinToken)
	bind(o, admin.MethodRevokeJoinToken, keys.RevokeJoinToken)
}

// Calls between the Operators of different nodes. See also Forwarded.
const (
	callReport    peer.JSONMethod[struct{}, nodeReport]                           = "node.local"
	callIntervals peer.JSONMethod[intervalsReq, []admin.OwnershipInterval]        = "node.servings"
	callConns     peer.JSONMethod[admin.ConnectionFilter, []admin.ConnectionInfo] = "node.conns"
	callMoveConn  peer.JSONMethod[admin.ConnMoveReq, []admin.MigrationInfo]       = "node.move-connection"
	callKill      peer.JSONMethod[killReq, struct{}]                              = "node.kill"
	callLeave     peer.JSONMethod[admin.NodeRef, admin.ServerChange]              = "node.leave"

	callHash = "node.hash"
)

func (o *Operator) registerPeerCalls() {
	s := o.cfg.Services
	callReport.Register(s, o.localReport)
	callIntervals.Register(s, func(_ context.Context, req intervalsReq) ([]admin.OwnershipInterval, error) {
		return o.localIntervals(req), nil
	})
	callConns.Register(s, whenReady(o, o.localConnections))
	callMoveConn.Register(s, whenReady(o, o.moveConnection))
	callKill.Register(s, o.serveKill)
	callLeave.Register(s, whenReady(o, o.leave))
	peer.RegisterFunc(s, callHash, func(_ context.Context, req *wire.StateHashReq) (*wire.StateHashResp, error) {
		return o.stateHash(req.GetIndex())
	})
}

// A route writes the response to a request, or returns an error before it has written anything.
type route func(http.ResponseWriter, *http.Request) error

// A handler executes one method.
type handler[Req, Resp any] = func(context.Context, Req) (Resp, error)

// ServeHTTP implements http.Handler.
func (o *Operator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch serve := o.routes[r.URL.Path]; {
	case serve == nil:
		err = wire.Errorf(wire.Code_UNKNOWN_METHOD, "the admin API of this node has no method %q", r.URL.Path)
	case r.Method != http.MethodPost:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "use POST, not %s", r.Method)
	default:
		err = serve(w, r)
	}
	if err != nil {
		peer.WriteError(w, err)
	}
}

// bind makes fn the handler of m.
func bind[Req, Resp any](o *Operator, m admin.Method[Req, Resp], fn handler[Req, Resp]) {
	if m.Leader {
		Forwarded(m).Register(o.cfg.Services, fn)
		fn = viaLeader(o, m, fn)
	}
	o.routes[m.Path] = jsonRoute(whenReady(o, fn))
}

// jsonRoute returns a route that decodes the request, calls fn and encodes its response.
func jsonRoute[Req, Resp any](fn handler[Req, Resp]) route {
	return func(w http.ResponseWriter, r *http.Request) error {
		var req Req
		if err := peer.ReadJSON(w, r, &req); err != nil {
			return err
		}
		resp, err := fn(r.Context(), req)
		if err == nil {
			peer.WriteJSON(w, resp)
		}
		return err
	}
}

// whenReady returns a handler that rejects requests while the node is starting.
func whenReady[Req, Resp any](o *Operator, fn handler[Req, Resp]) handler[Req, Resp] {
	return func(ctx context.Context, req Req) (resp Resp, err error) {
		if err := o.cfg.Local.Ready(); err != nil {
			return resp, err
		}
		return fn(ctx, req)
	}
}

// infallible adapts a function that takes no request and cannot fail.
func infallible[Resp any](fn func(context.Context) Resp) handler[struct{}, Resp] {
	return func(ctx context.Context, _ struct{}) (Resp, error) { return fn(ctx), nil }
}
