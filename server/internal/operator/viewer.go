package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// Viewer calls admin methods that change nothing, within this process. It implements
// dashboard.Source and upgradecheck.Source; admin.Client documents its methods.
type Viewer struct{ o *Operator }

// NewViewer returns a Viewer that calls the handlers of o.
func NewViewer(o *Operator) Viewer { return Viewer{o} }

// callHandler calls the handler that addRoute has bound to m.
func callHandler[Req, Resp any](ctx context.Context, v Viewer, m admin.Method[Req, Resp], req Req) (Resp, error) {
	return typed[Resp](v.o.handlers[m.Path](ctx, req))
}

// Status calls admin.MethodStatus.
func (v Viewer) Status(ctx context.Context) (admin.Status, error) {
	return callHandler(ctx, v, admin.MethodStatus, struct{}{})
}

// Limits calls admin.MethodLimits.
func (v Viewer) Limits(ctx context.Context) (admin.Limits, error) {
	return callHandler(ctx, v, admin.MethodLimits, struct{}{})
}

// BackupPolicy calls admin.MethodBackupPolicy.
func (v Viewer) BackupPolicy(ctx context.Context) (admin.BackupPolicy, error) {
	return callHandler(ctx, v, admin.MethodBackupPolicy, struct{}{})
}

// Top calls admin.MethodTop.
func (v Viewer) Top(ctx context.Context, req admin.TopRequest) (admin.Top, error) {
	return callHandler(ctx, v, admin.MethodTop, req)
}

// Report calls admin.MethodReport.
func (v Viewer) Report(ctx context.Context, req admin.ReportRequest) (admin.Report, error) {
	return callHandler(ctx, v, admin.MethodReport, req)
}

// Jobs calls admin.MethodJobs.
func (v Viewer) Jobs(ctx context.Context, limit int) ([]admin.JobInfo, error) {
	return callHandler(ctx, v, admin.MethodJobs, admin.JobRef{Limit: limit})
}

// Sessions calls admin.MethodSessions. It returns one page, so f.Limit is required.
func (v Viewer) Sessions(ctx context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) {
	return callHandler(ctx, v, admin.MethodSessions, f)
}

// Session calls admin.MethodSession.
func (v Viewer) Session(ctx context.Context, id string) (admin.SessionInfo, error) {
	return callHandler(ctx, v, admin.MethodSession, admin.SessionRef{ID: id})
}

// Explain calls admin.MethodExplain.
func (v Viewer) Explain(ctx context.Context, id string) (admin.Explanation, error) {
	return callHandler(ctx, v, admin.MethodExplain, admin.SessionRef{ID: id})
}

// Clients calls admin.MethodClients.
func (v Viewer) Clients(ctx context.Context, f admin.ClientFilter) (admin.ClientList, error) {
	return callHandler(ctx, v, admin.MethodClients, f)
}
