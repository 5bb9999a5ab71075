// Package logins runs the operations on web servers' logins, in all cells. The HTTP API, revocations and operators use it.
//
// An operation on one login passes these files in order:
//
//   - prepare.go checks it, and makes the request to the leader of the login's cell;
//   - send.go gets that request there, and turns the response into a result;
//   - leader_read.go or leader_change.go serves it at the leader.
//
// check.go, user.go, site.go, import.go and move_back.go have the operations on many logins.
//
// The package does not decide who may use a site: the gateway has checked that. Nor does it decide the outcome of a change: a
// login has no owner, so package store has those rules.
package logins

import (
	"context"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/answers"
	"github.com/baton-cluster/baton/worker/listing"
)

// Worker is the subset of worker.NodeCalls that the leader uses. So logins share the checks and the load of all other requests.
type Worker interface {
	CheckAPIToken(hash []byte) *wire.Error
	AdmitWrite(session string, caller wire.CallerKey) *wire.Error
	Propose(context.Context, ...*wire.Command) ([]*wire.Result, error)
	CountUnowned()
}

// LeasedReads is the subset of httpapi.LeasedReads that passes reads to the leader of this cell.
type LeasedReads interface {
	MayBeLeased(*wire.UnownedReq) bool
	ReadTogether(context.Context, []*wire.UnownedReq) []*wire.UnownedResp
}

// Config holds the dependencies of a Service. All fields are required.
type Config struct {
	NodeID  string
	Listing listing.Cells
	Cells   *cells.Client
	Clock   env.Clock
	View    func(func(*state.Reader))
	Leased  LeasedReads
	// SendToLeader is that of nodecall.Caller. It ends at ServeAsLeader.
	SendToLeader func(context.Context, *wire.UnownedReq) (*wire.UnownedResp, error)
	// SendSaves makes one attempt to reach SaveAsLeader at the leader of a cell. It sends nothing to a leader of level 6.
	SendSaves func(ctx context.Context, cell uint32, _ *wire.LoginSavesReq) (*wire.LoginSavesResp, error)

	// The remaining fields serve the leader.
	Worker  Worker
	Answers *answers.Cache
	// LogTime returns this node's estimate of log time in microseconds.
	LogTime func() uint64
	// CatchUp returns when View shows all entries that were committed before the call.
	CatchUp func(context.Context) error
	// Stamp is that of keyread.Service. If it reports true, View has the latest state of a login without CatchUp.
	Stamp func(session string) (_ answers.Stamp, isCurrent bool)
}

// Service is safe for concurrent use. Its operations on many logins fail with RETRY or UNAVAILABLE unless each cell has answered.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// ServeAsLeader serves a request for one login of this cell. It is cheapest at the leader, but does not depend on that. A refusal
// in the response is not recorded under the request's idempotency key. After an error a change may still take effect, and may be
// repeated under the same key.
func (s *Service) ServeAsLeader(ctx context.Context, req *wire.UnownedReq) (resp *wire.UnownedResp, err error) {
	if change := req.GetLogin().GetChange(); change != nil {
		resp, err = s.change(ctx, req.GetCall().GetCaller(), change)
	} else if resp = s.readUnderLease(req); resp == nil {
		resp, err = s.read(ctx, req)
	}
	return s.sign(resp), err
}

// ReadAsLeader is ServeAsLeader for a read that need not wait. It returns nil for all other requests.
func (s *Service) ReadAsLeader(req *wire.UnownedReq) *wire.UnownedResp {
	if req.GetLogin().GetChange() != nil {
		return nil
	}
	return s.sign(s.readUnderLease(req))
}

// sign counts a request that has been served, and names this node in its response, which may be nil.
func (s *Service) sign(resp *wire.UnownedResp) *wire.UnownedResp {
	if isAnswer(resp.GetReply()) {
		s.cfg.Worker.CountUnowned()
		resp.Node = s.cfg.NodeID
	}
	return resp
}
