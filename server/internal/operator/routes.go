package operator

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/store/state"
)

// addRoutes binds each method of the admin API to its handler.
func (o *Operator) addRoutes() {
	access := o.cfg.Access

	all := allCells{o}
	addCellMethod(o, methodClaims, all.readClaims)
	addClusterRoute(o, admin.MethodStatus, asHandler(o.Status), all.status)
	addClusterRoute(o, admin.MethodVerify, o.verifyCluster, all.verify)
	addClusterRoute(o, admin.MethodAudit, o.audit, all.audit)
	addClusterRoute(o, admin.MethodErase, o.beginErasure, all.beginErasure)
	addRoute(o, admin.MethodOwnershipIntervals, o.listIntervals)
	addClusterRoute(o, admin.MethodFailovers, asHandler(func(context.Context) []admin.Failover { return o.Failovers() }), all.listFailovers)
	addClusterRoute(o, admin.MethodTop, o.cfg.Histories.Top, all.top)
	addClusterRoute(o, admin.MethodReport, o.cfg.Histories.Report, all.report)
	addRoute(o, admin.MethodLimits, o.getLimits)
	addFirstCellRoute(o, admin.MethodSetLimits, whenServing(o, o.setLimits))
	addUpgradeRoutes(o)
	o.addTimeJumpRoute()
	debug := methodOf(admin.MethodDebug)
	o.addLocalRoute(debug, jsonRoute(debug.request, untyped(o.debug)))
	o.addLocalRoute(methodOf(admin.MethodBackup), o.serveBackup)
	addRoute(o, admin.MethodBackupPolicy, backupPolicy{&o.cfg}.get)
	addClusterRoute(o, admin.MethodRequestBase, backupPolicy{&o.cfg}.requestBase, requireCell(o, admin.MethodRequestBase))
	o.addFormerBackupRoutes()
	addClusterRoute(o, admin.MethodResumeBackup, whenServing(o, backupPolicy{&o.cfg}.resume), requireCell(o, admin.MethodResumeBackup))
	addFirstCellRoute(o, admin.MethodSetBackupPolicy, whenServing(o, backupPolicy{&o.cfg}.set))

	addClusterRoute(o, admin.MethodSessions, whenServing(o, o.listSessions), all.listSessions(admin.MethodSessions))
	addClusterRoute(o, admin.MethodUsers, whenServing(o, o.listUsers), all.listUsers)
	addClusterRoute(o, admin.MethodUnownedSessions, o.listUnowned, all.listSessions(admin.MethodUnownedSessions))
	addSessionRoute(o, admin.MethodSession, o.showSession, sessionOfRef)
	addSessionRoute(o, admin.MethodExplain, o.explainSession, sessionOfRef)
	addSessionRoute(o, admin.MethodReadSession, o.readSession, func(r admin.ReadRequest) string { return r.ID })
	addSessionRoute(o, admin.MethodReadItems, o.readItems, func(r admin.ItemsRequest) string { return r.ID })
	addSessionRoute(o, admin.MethodRetryFailures, o.resolveFailures("retry", Failures.RetryFailure), sessionOfFailureRequest)
	addSessionRoute(o, admin.MethodDiscardFailures, o.discardFailures, sessionOfFailureRequest)
	addClusterRoute(o, admin.MethodDeadLetters, whenServing(o, o.listDeadLetters), all.listDeadLetters)
	addClusterRoute(o, admin.MethodResolveDeadLetter, o.resolveDeadLetter, all.resolveDeadLetter)
	addRoute(o, admin.MethodOpenSession, whenServing(o, o.openSession))
	addSessionRoute(o, admin.MethodCallSession, o.callSession, func(r admin.CallRequest) string { return r.ID })
	addSessionRoute(o, admin.MethodCloseSession, o.closeSession, func(r admin.SessionAct) string { return r.ID })
	addRoute(o, admin.MethodReplaceSecret, access.ReplaceSecret)
	addRestoreRoutes(o)

	addRoute(o, admin.MethodClients, access.Clients)
	addRoute(o, admin.MethodDisconnect, whenServing(o, access.Disconnect))
	addRoute(o, admin.MethodRevocations, whenServing(o, access.Revocations))
	addRoute(o, admin.MethodLiftRevocation, access.LiftRevocation)
	addClusterRoute(o, admin.MethodConnections, o.listConnections, all.listConnections)
	addNodeRoute(o, admin.MethodMigrateConnection, o.migrateConnection, func(r admin.ConnMoveReq) string { return r.Node })

	o.addLoginRoutes()
	o.addCellRoutes()

	addSessionRoute(o, admin.MethodMigrate, o.migrateSession, func(r admin.MigrateRequest) string { return r.Session })
	addClusterRoute(o, admin.MethodMigrations, o.listMigrations, all.listMigrations)
	addClusterRoute(o, admin.MethodAbortMigration, o.abortMigration, requireCell(o, admin.MethodAbortMigration))
	addNodeRoute(o, admin.MethodDrain, o.startDrain, func(r admin.JobReq) string { return r.Node })
	addNodeRoute(o, admin.MethodUndrain, o.undrainNode, nodeOfRef)
	addClusterRoute(o, admin.MethodRebalance, o.rebalance, requireCell(o, admin.MethodRebalance))
	addClusterRoute(o, admin.MethodJobs, o.listJobs, all.listJobs)
	addClusterRoute(o, admin.MethodUpdateJob, o.updateJob, requireCell(o, admin.MethodUpdateJob))

	addNodeRoute(o, admin.MethodFence, o.fenceNode, nodeOfRef)
	addNodeRoute(o, admin.MethodLeave, o.makeNodeLeave, nodeOfRef)
	addClusterRoute(o, admin.MethodTransferLeader, o.transferLeader, requireCell(o, admin.MethodTransferLeader))
	addNodeRoute(o, admin.MethodPromote, o.promoteServer, nodeOfRef)
	addNodeRoute(o, admin.MethodReplace, o.replaceVoter, func(r admin.ReplaceRequest) string { return r.Node })
	addNodeRoute(o, admin.MethodRemoveServer, o.removeServer, func(r admin.RemoveRequest) string { return r.Node })

	o.addCredentialRoutes()
}

// addCredentialRoutes binds the methods for keys, tokens, operators and machines.
func (o *Operator) addCredentialRoutes() {
	addRoute(o, admin.MethodOperators, o.cfg.Trust.Operators)
	addFirstCellRoute(o, admin.MethodCreateOperator, whenServing(o, o.cfg.Trust.CreateOperator))
	addFirstCellRoute(o, admin.MethodRevokeOperator, whenServing(o, o.cfg.Trust.RevokeOperator))
	addFirstCellRoute(o, admin.MethodLockOut, whenServing(o, o.lockOut))

	keys := o.cfg.Keys
	addRoute(o, admin.MethodKeys, asHandler(keys.Describe))
	addFirstCellRoute(o, admin.MethodRotateKeys, keys.Rotate)
	addRoute(o, admin.MethodCreateOpenToken, whenServing(o, keys.CreateOpenToken))
	addFirstCellRoute(o, admin.MethodJoinTokens, asHandler(func(context.Context) []admin.JoinTokenInfo { return keys.JoinTokens() }))
	addFirstCellRoute(o, admin.MethodCreateJoinToken, keys.CreateJoinToken)
	addFirstCellRoute(o, admin.MethodRevokeJoinToken, keys.RevokeJoinToken)

	tokens := apiTokens{cfg: &o.cfg}
	callCatchUp.Register(o.cfg.Services, tokens.catchUp)
	addClusterRoute(o, admin.MethodAPITokens, whenServing(o, tokens.list), allCells{o}.listAPITokens)
	addFirstCellRoute(o, admin.MethodCreateAPIToken, whenServing(o, tokens.create))
	addFirstCellRoute(o, admin.MethodRevokeAPIToken, whenServing(o, tokens.revoke))
}

func addRestoreRoutes(o *Operator) {
	steps := restores{&o.cfg}
	addSessionRoute(o, admin.MethodBeginRestore, steps.begin, func(r admin.RestoreRequest) string { return r.ID })
	addSessionRoute(o, admin.MethodStageRestore, steps.stage, func(r admin.RestorePage) string { return r.ID })
	addSessionRoute(o, admin.MethodEndRestore, steps.end, func(r admin.RestoreEnd) string { return r.ID })
	addRouteVia(o, admin.MethodRestoreMany, whenServing(o, steps.many), allCells{o}.restoreMany)
}

func sessionOfRef(r admin.SessionRef) string { return r.ID }
func nodeOfRef(r admin.NodeRef) string       { return r.Node }

// Calls between the Operators of different nodes. See also ForwardingMethod.
var (
	callReport    = peer.Method[struct{}, nodeReport]{Name: "node.local", ServedBy: peer.AnyNode}
	callIntervals = peer.Method[intervalsReq, []admin.OwnershipInterval]{Name: "node.servings", ServedBy: peer.AnyNode}
	callConns     = peer.Method[admin.ConnectionFilter, []admin.ConnectionInfo]{
		Name:       "node.conns",
		ServedBy:   peer.AnyNode,
		HasOptions: true,
	}
	callMoveConn = peer.Method[admin.ConnMoveReq, []admin.MigrationInfo]{
		Name:       "node.move-connection",
		ServedBy:   peer.AnyNode,
		HasOptions: true,
	}
	callLeave   = peer.Method[admin.NodeRef, admin.ServerChange]{Name: "node.leave", ServedBy: peer.AnyNode, HasOptions: true}
	callCatchUp = peer.Method[struct{}, struct{}]{Name: "node.catch-up", ServedBy: peer.AnyNode}
	callRelease = peer.Method[admin.SessionRef, struct{}]{Name: "node.release", ServedBy: peer.NodeOfOwnCell, HasOptions: true}
	callHash    = peer.Method[*wire.StateHashReq, *wire.StateHashResp]{Name: "node.hash", ServedBy: peer.AnyNode}
)

func (o *Operator) registerPeerCalls() {
	s := o.cfg.Services
	callReport.Register(s, o.localReport)
	callIntervals.Register(s, func(_ context.Context, req intervalsReq) ([]admin.OwnershipInterval, error) {
		return o.localIntervals(req), nil
	})
	callConns.Register(s, whenReady(o, o.localConnections))
	callMoveConn.Register(s, whenReady(o, o.moveConnection))
	callRelease.Register(s, releases{&o.cfg}.serve)
	callLeave.Register(s, whenReady(o, o.makeNodeLeave))
	callHash.Register(s, func(_ context.Context, req *wire.StateHashReq) (*wire.StateHashResp, error) {
		return o.stateHash(req.GetIndex())
	})
}

// A route writes the response to a request, or returns an error before it has written anything, or else an
// abortedResponse. It decodes the request with readRequest.
type route func(http.ResponseWriter, *http.Request) error

// abortedResponse is the error of a route that has sent a part of its response. The connection is closed, so that the
// client cannot take that part for the whole.
type abortedResponse struct{ error }

func (e abortedResponse) Unwrap() error { return e.error }

// ServeHTTP implements http.Handler.
func (o *Operator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.URL.Path
	if rest, ok := strings.CutPrefix(path, admin.CellPathPrefix); ok {
		cell, method, _ := strings.Cut(rest, "/")
		path, r = "/"+method, r.WithContext(context.WithValue(r.Context(), namedCellKey{}, cell))
	}
	var err error
	switch serve := o.routes[path]; {
	case serve.route == nil:
		err = wire.Errorf(wire.Code_UNKNOWN_METHOD, "the admin API of this node has no method %q", r.URL.Path)
	case r.Method != http.MethodPost:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "use POST, not %s", r.Method)
	default:
		err = o.serveGuarded(w, r, serve)
	}
	if errors.As(err, new(abortedResponse)) {
		o.cfg.Log.Warn("a response was not sent in full", "path", r.URL.Path, "err", err)
		panic(http.ErrAbortHandler)
	}
	if err != nil {
		peer.WriteError(w, err)
	}
}

// guardedRoute is a route with the Access of its method.
type guardedRoute struct {
	access admin.Access
	route  route
	// needsCurrent is set if the node must catch up with the log before it judges the caller.
	needsCurrent bool
}

// needsCurrentState reports whether a method could wait for a quorum, and then act for a caller whom the cluster has revoked
// meanwhile (P7). The leader checks the callers of its own methods, and the others here must work without a quorum.
func needsCurrentState(m method) bool {
	withoutQuorum := []string{admin.MethodDebug.Path, admin.MethodAudit.Path}
	return m.Access != admin.Inspects && !m.Leader && !slices.Contains(withoutQuorum, m.Path)
}

// serveGuarded checks the caller's credential and role, serves the request, and records its outcome.
func (o *Operator) serveGuarded(w http.ResponseWriter, r *http.Request, g guardedRoute) error {
	who, err := o.cfg.Trust.Authenticate(r.Context(), *r.TLS)
	if err = cmp.Or(err, checkRole(who, g.access, r.URL.Path)); err != nil {
		newAuditedCall(o.cfg.Audit, r, who).end(err)
		return err
	}
	ctx := context.WithValue(trust.WithCaller(r.Context(), who), admissionKey{}, admission{o.cfg.Trust, g.needsCurrent})
	if !g.access.IsAudited() {
		return g.route(w, r.WithContext(ctx))
	}
	call := newAuditedCall(o.cfg.Audit, r, who)
	err = g.route(w, r.WithContext(context.WithValue(ctx, auditedCallKey{}, call)))
	call.end(err)
	return err
}

func checkRole(who trust.Caller, access admin.Access, path string) error {
	if !access.Allows(who.Role) {
		return wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"operator %s has the role %s, which may not call %s: use a credential with a role that may",
			who.Name,
			who.Role,
			path,
		)
	}
	return nil
}

// admission says who has admitted a request, and how. admissionKey is its context key.
type (
	admission struct {
		registry     *trust.Registry
		needsCurrent bool
	}
	admissionKey struct{}
)

// readRequest decodes the body of r into *req, and begins the record of an audited call. It checks the credential
// again, because a sender can hold back the body until after its revocation (P7).
func readRequest(w http.ResponseWriter, r *http.Request, req any) error {
	if err := peer.ReadJSON(w, r, req); err != nil {
		return err
	}
	if a, ok := r.Context().Value(admissionKey{}).(admission); ok {
		if err := a.registry.Confirm(r.Context(), *r.TLS, a.needsCurrent); err != nil {
			return err
		}
	}
	if call, ok := r.Context().Value(auditedCallKey{}).(*auditedCall); ok {
		setRequester(req, trust.CallerOf(r.Context()).Name)
		call.begin(req)
	}
	return nil
}

// jsonRoute returns a route that decodes a request of the given type, calls fn and encodes its response.
func jsonRoute(request reflect.Type, fn anyHandler) route {
	return func(w http.ResponseWriter, r *http.Request) error {
		req, err := decodeAs(request, func(req any) error { return readRequest(w, r, req) })
		if err != nil {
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

// whenCaughtUp is whenReady, except that a leader serves while it is starting: it has applied all committed entries.
func (o *Operator) whenCaughtUp(fn anyHandler) anyHandler {
	return func(ctx context.Context, req any) (any, error) {
		if o.cfg.Group.IsLeader() {
			return fn(ctx, req)
		}
		return whenReady(o, fn)(ctx, req)
	}
}

// debug is served before the node has caught up, because it explains a start that hangs.
func (o *Operator) debug(ctx context.Context, req struct{}) (admin.Debug, error) {
	if err := o.cfg.Trust.CheckWithPeers(ctx, trust.CallerOf(ctx)); err != nil {
		return admin.Debug{}, err
	}
	return o.cfg.Local.Debug(ctx, req)
}

// whenServing makes fn fail while this node's cell is recovering, because the state that it uses is that of a backup.
func whenServing[Req, Resp any](o *Operator, fn handler[Req, Resp]) handler[Req, Resp] {
	return func(ctx context.Context, req Req) (resp Resp, err error) {
		o.cells.read(func(cells state.Cells) { err = cells.CheckServing() })
		if err != nil {
			return resp, err
		}
		return fn(ctx, req)
	}
}

// asHandler adapts a function that takes no request and cannot fail.
func asHandler[Resp any](fn func(context.Context) Resp) handler[struct{}, Resp] {
	return func(ctx context.Context, _ struct{}) (Resp, error) { return fn(ctx), nil }
}
