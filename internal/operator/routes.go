package operator

import (
	"context"
	"net/http"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// addRoutes binds each method of the admin API to its handler.
func (o *Operator) addRoutes() {
	keys, access := o.cfg.Keys, o.cfg.Access

	addRoute(o, admin.MethodStatus, asHandler(o.Status))
	addRoute(o, admin.MethodMembers, asHandler(func(context.Context) []admin.Member { return o.listMembers() }))
	addRoute(o, admin.MethodVerify, o.verifyCluster)
	addRoute(o, admin.MethodOwnershipIntervals, o.listIntervals)
	addRoute(o, admin.MethodFailovers, asHandler(func(context.Context) []admin.Failover { return o.Failovers() }))
	addRoute(o, admin.MethodTop, o.cfg.Journals.Top)
	addRoute(o, admin.MethodReport, o.cfg.Journals.Report)
	addRoute(o, admin.MethodLimits, o.getLimits)
	addFirstCellRoute(o, admin.MethodSetLimits, o.setLimits)
	addUpgradeRoutes(o)
	addRoute(o, admin.MethodDecideTimeJump, o.decideTimeJump)
	o.routes[admin.MethodDebug.Path] = jsonRoute(o.cfg.Local.Debug) // also while the node is starting
	o.routes[admin.MethodBackup.Path] = o.serveBackup

	addRoute(o, admin.MethodSessions, o.listSessions)
	addRoute(o, admin.MethodUnownedSessions, o.listUnowned)
	addRoute(o, admin.MethodSession, o.showSession)
	addRoute(o, admin.MethodExplain, o.explainSession)
	addRoute(o, admin.MethodReadSession, o.readSession)
	addRoute(o, admin.MethodCloseSession, o.closeSession)
	addRoute(o, admin.MethodReplaceSecret, access.ReplaceSecret)

	addRoute(o, admin.MethodClients, access.Clients)
	addRoute(o, admin.MethodDisconnect, access.Disconnect)
	addRoute(o, admin.MethodRevocations, access.Revocations)
	addRoute(o, admin.MethodLiftRevocation, access.LiftRevocation)
	addRoute(o, admin.MethodConnections, o.listConnections)
	addRoute(o, admin.MethodMigrateConnection, o.migrateConnection)

	o.addCellRoutes()

	addRoute(o, admin.MethodMigrate, o.migrateSession)
	addRoute(o, admin.MethodMigrations, o.listMigrations)
	addRoute(o, admin.MethodAbortMigration, o.abortMigration)
	addRoute(o, admin.MethodDrain, o.startDrain)
	addRoute(o, admin.MethodUndrain, o.undrainNode)
	addRoute(o, admin.MethodRebalance, o.rebalance)
	addRoute(o, admin.MethodJobs, o.listJobs)
	addRoute(o, admin.MethodUpdateJob, o.updateJob)

	addRoute(o, admin.MethodFence, o.fenceNode)
	addRoute(o, admin.MethodKill, o.killNode)
	addRoute(o, admin.MethodLeave, o.makeNodeLeave)
	addRoute(o, admin.MethodTransferLeader, o.transferLeader)
	addRoute(o, admin.MethodPromote, o.promoteServer)
	addRoute(o, admin.MethodReplace, o.replaceVoter)
	addRoute(o, admin.MethodRemoveServer, o.removeServer)

	addRoute(o, admin.MethodKeys, asHandler(keys.Describe))
	addFirstCellRoute(o, admin.MethodRotateKeys, keys.Rotate)
	addRoute(o, admin.MethodWebHashes, o.webHashes)
	addRoute(o, admin.MethodCreateOpenToken, keys.CreateOpenToken)
	addFirstCellRoute(o, admin.MethodJoinTokens, asHandler(func(context.Context) []admin.JoinTokenInfo { return keys.JoinTokens() }))
	addFirstCellRoute(o, admin.MethodCreateJoinToken, keys.CreateJoinToken)
	addFirstCellRoute(o, admin.MethodRevokeJoinToken, keys.RevokeJoinToken)

	tokens := apiTokens{cfg: &o.cfg}
	callCatchUp.Register(o.cfg.Services, tokens.catchUp)
	addRoute(o, admin.MethodAPITokens, tokens.list)
	addFirstCellRoute(o, admin.MethodCreateAPIToken, tokens.create)
	addFirstCellRoute(o, admin.MethodRevokeAPIToken, tokens.revoke)
}

// Calls between the Operators of different nodes. See also ForwardingMethod.
const (
	callReport    peer.JSONMethod[struct{}, nodeReport]                           = "node.local"
	callIntervals peer.JSONMethod[intervalsReq, []admin.OwnershipInterval]        = "node.servings"
	callConns     peer.JSONMethod[admin.ConnectionFilter, []admin.ConnectionInfo] = "node.conns"
	callMoveConn  peer.JSONMethod[admin.ConnMoveReq, []admin.MigrationInfo]       = "node.move-connection"
	callKill      peer.JSONMethod[killReq, struct{}]                              = "node.kill"
	callLeave     peer.JSONMethod[admin.NodeRef, admin.ServerChange]              = "node.leave"
	callCatchUp   peer.JSONMethod[struct{}, struct{}]                             = "node.catch-up"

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
	callLeave.Register(s, whenReady(o, o.makeNodeLeave))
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
	path := r.URL.Path
	if rest, ok := strings.CutPrefix(path, admin.CellPathPrefix); ok {
		cell, method, _ := strings.Cut(rest, "/")
		path, r = "/"+method, r.WithContext(context.WithValue(r.Context(), namedCellKey{}, cell))
	}
	var err error
	switch serve := o.routes[path]; {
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

// asHandler adapts a function that takes no request and cannot fail.
func asHandler[Resp any](fn func(context.Context) Resp) handler[struct{}, Resp] {
	return func(ctx context.Context, _ struct{}) (Resp, error) { return fn(ctx), nil }
}
