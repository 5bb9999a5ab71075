// Package access decides which clients a node serves. An Authorizer checks their credentials, Callers keeps them
// within their limits, and a Service lists them, disconnects them and revokes their credentials.
//
// It does not decide whether an access is still valid: CheckAccess in package store/state does.
package access

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/admission"
)

// Worker is the part of worker.Worker that a Service uses.
type Worker interface {
	Clients(session, identity string) []worker.Client
	Enforce(session, identity string, instance []byte)
}

// Logins reaches the logins of a user in all cells. Package server/internal/logins documents its methods.
type Logins interface {
	SitesOf(ctx context.Context, user string) ([]string, error)
	EndAll(ctx context.Context, from loginop.Sender, user, except string) (int, error)
}

// Config holds the dependencies of a Service. All fields are required.
type Config struct {
	Name   string // this node's name
	Worker Worker
	Gate   *admission.CallerGate
	View   func(func(*state.Reader))
	Roster *roster.Roster
	Cells  *cells.Client
	Logins Logins
	// CatchUp returns when this node has applied all committed entries.
	CatchUp func(context.Context) error
	// CommitTimeout bounds the wait for the result of a command.
	CommitTimeout time.Duration
	Wall          func() time.Time
	Clock         env.Clock
	Log           *slog.Logger
}

// Service lists the clients of the whole cluster, disconnects them and revokes their credentials. It is safe for
// concurrent use.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// RegisterPeerCalls serves the calls that the Service of other nodes makes.
func (s *Service) RegisterPeerCalls(services *peer.Services) {
	callClients.Register(services, s.serve)
	callRevocations.Register(services, s.serveRevocations)
}

// clientsRequest requests the list of clients that a worker serves. With
// Enforce the worker instead catches up with the log, and then ends the streams
// of revoked clients and of ClientFilter.Client.
type clientsRequest struct {
	admin.ClientFilter
	Enforce bool
}

type clientsResponse struct {
	admin.ClientList
	Tokens   int   // the part of Total that has API tokens
	NewestUS int64 // the latest time at which credentials of these clients were issued
}

// Clients implements the method of server.Access, which documents it.
func (s *Service) Clients(ctx context.Context, f admin.ClientFilter) (admin.ClientList, error) {
	all, err := s.gatherClients(ctx, clientsRequest{ClientFilter: f})
	return all.ClientList, err
}

// Disconnect implements the method of server.Access, which documents it.
func (s *Service) Disconnect(ctx context.Context, req admin.DisconnectRequest) (admin.Disconnected, error) {
	if err := checkDisconnect(req); err != nil {
		return admin.Disconnected{}, err
	}
	req.By = cmp.Or(req.By, "operator")
	if req.Session != "" {
		return s.revoke(ctx, req)
	}
	if req.IssuedUS != 0 {
		revoke := &wire.Revoke{Identity: req.Identity, IssuedUs: req.IssuedUS, LifeUs: uint64(req.LifeUS), By: req.By}
		_, err := s.apply(ctx, &wire.Command{Kind: &wire.Command_Revoke{Revoke: revoke}})
		return admin.Disconnected{Revoked: err == nil}, err
	}
	// The logins end first, because a cookie could otherwise get credentials that are newer than the revocation.
	site, ended, loginsErr := s.endLogins(ctx, req)
	out, err := s.revoke(ctx, req)
	if err != nil {
		return out, err
	}
	out.Site = site
	out.Logins = ended
	return out, loginsErr
}

// endLoginsTimeout bounds how long a cell that is down delays a revocation.
const endLoginsTimeout = 4 * time.Second

// endLogins ends the logins of a user who is revoked everywhere. Its error says what is left to do after the revocation. The
// same name may be another person's at another site, so it does not guess between sites.
func (s *Service) endLogins(ctx context.Context, req admin.DisconnectRequest) (site string, ended int, err error) {
	ctx, cancel := context.WithTimeout(ctx, endLoginsTimeout)
	defer cancel()
	sites := []string{req.Site}
	if req.Site == "" {
		sites, err = s.cfg.Logins.SitesOf(ctx, req.Identity)
	}
	switch {
	case len(sites) > 1:
		return "", 0, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the revocation is in force, but no login has ended, because the sites %s each have a user %q: repeat it with the name of her site, as in `baton clients disconnect USER --site %s`",
			strings.Join(sites, ", "),
			req.Identity,
			sites[0],
		)
	case len(sites) == 1:
		var endErr error
		site = sites[0]
		ended, endErr = s.cfg.Logins.EndAll(ctx, loginop.Sender{Site: site}, req.Identity, "")
		err = cmp.Or(err, endErr)
	}
	if err != nil {
		err = wire.Errorf(
			wire.Code_CONDITION_FAILED,
			"the revocation is in force and %d logins have ended, but the user may have more: repeat it when all cells serve (%s)",
			ended, wire.AsError(err).Message,
		)
	}
	return site, ended, err
}

// revoke disconnects the clients that req selects, and revokes their credentials.
func (s *Service) revoke(ctx context.Context, req admin.DisconnectRequest) (admin.Disconnected, error) {
	var life wire.Life
	if req.Session != "" {
		var err error
		life, err = operator.CommitAuditRecord(
			ctx,
			accessLog{s.cfg.Cells},
			&wire.NoteAct{Session: req.Session, Act: "disconnect", Detail: cmp.Or(req.Client, req.Identity), By: req.By},
		)
		if err != nil && (req.Identity == "" || !wire.CodeOf(err).EndsSession()) {
			return admin.Disconnected{}, err
		}
	}
	f, err := s.resolveClient(ctx, admin.ClientFilter{Session: req.Session, Identity: req.Identity, Client: req.Client, Limit: 1})
	if err != nil {
		return admin.Disconnected{}, err
	}
	before, err := s.gatherClients(ctx, clientsRequest{ClientFilter: f})
	if err != nil {
		return admin.Disconnected{}, err
	}
	out := admin.Disconnected{Clients: before.Total - before.Tokens, Revoked: f.Client == ""}
	var newSecond time.Duration // on s.cfg.Clock
	if out.Revoked {
		// Also cover the credentials in use: their issuer's clock may be ahead of
		// this node's.
		now := s.cfg.Wall()
		newSecond = s.cfg.Clock.Now() + untilNewSecond(now, before.NewestUS)
		revoke := &wire.Revoke{
			Session:    f.Session,
			FirstEpoch: life.FirstEpoch,
			Identity:   f.Identity,
			IssuedUs:   max(now.UnixMicro(), before.NewestUS),
			LifeUs:     uint64(req.LifeUS),
			By:         req.By,
		}
		if _, err := s.apply(ctx, &wire.Command{Kind: &wire.Command_Revoke{Revoke: revoke}}); err != nil {
			return admin.Disconnected{}, err
		}
	}
	s.cfg.Log.Info(
		"clients were disconnected",
		"session", f.Session,
		"identity", f.Identity,
		"clients", out.Clients,
		"revoked", out.Revoked,
		"by", req.By,
	)
	var lagging []string
	if f.Session == "" {
		lagging = s.cfg.Cells.Labels(s.cfg.Cells.SpreadSettings(ctx))
	}
	out.Unreachable = append(s.enforce(ctx, f), lagging...)
	if wait := newSecond - s.cfg.Clock.Now(); out.Revoked && wait > 0 {
		_ = env.Sleep(ctx, s.cfg.Clock, wait) // the revocation holds, also if its caller gives up
	}
	return out, nil
}

// untilNewSecond returns how long a revocation waits, so that credentials which are issued after it has returned are
// valid. A token's time of issue has whole seconds (RFC 7519, iat), and a revocation must cover all of its own second.
// newestUS is the latest time of issue in use. If it is in the future, the issuer's seconds do not begin with the node's.
func untilNewSecond(now time.Time, newestUS int64) time.Duration {
	if newestUS > now.UnixMicro() {
		return time.Second
	}
	return now.Truncate(time.Second).Add(time.Second).Sub(now)
}

func checkDisconnect(req admin.DisconnectRequest) error {
	switch {
	case req.Session == "" && req.Identity == "", req.Session == "" && req.Client != "":
		return wire.Errorf(wire.Code_BAD_REQUEST, "name a session, a client of a session, or an identity")
	case !ValidIdentity(req.Identity):
		return wire.Errorf(wire.Code_BAD_REQUEST, "an identity has at most %d bytes of UTF-8", wire.IdentityBytesMax)
	case req.LifeUS < 0:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the life of a revocation must not be negative")
	case req.IssuedUS < 0, req.IssuedUS != 0 && (req.Session != "" || req.Site != ""):
		return wire.Errorf(wire.Code_BAD_REQUEST, "a time of issue is positive, and only for a user in all sessions")
	case req.Site != "" && req.Session != "":
		return wire.Errorf(wire.Code_BAD_REQUEST, "a revocation in one session ends no logins: name either the session or the site")
	case req.Site != "":
		return api.CheckSite(req.Site)
	}
	return nil
}

// resolveClient replaces the client id in f by that client's identity, because
// a revocation applies to a user's credentials and not to one client instance.
// The id of an anonymous client stays in f.
func (s *Service) resolveClient(ctx context.Context, f admin.ClientFilter) (admin.ClientFilter, error) {
	if f.Client == "" {
		return f, nil
	}
	query := f
	query.Limit = 2
	found, err := s.Clients(ctx, query)
	switch {
	case err != nil:
		return f, err
	case found.Total == 0:
		return f, wire.Errorf(
			wire.Code_NOT_ATTACHED,
			"no such client is attached to session %q: `baton clients --session %s` lists them",
			f.Session,
			f.Session,
		)
	case found.Total > 1 && found.Clients[0].Identity != found.Clients[1].Identity:
		return f, wire.Errorf(wire.Code_BAD_REQUEST, "several users have the client id %s: disconnect one by its identity", f.Client)
	}
	if f.Identity = found.Clients[0].Identity; f.Identity != "" {
		f.Client = ""
	}
	return f, nil
}

// ReplaceSecret implements the method of server.Access, which documents it.
func (s *Service) ReplaceSecret(ctx context.Context, req admin.ReplaceSecretRequest) (admin.ReplacedSecret, error) {
	if len(req.Secret) == 0 {
		req.Secret = make([]byte, wire.SecretBytes)
		rand.Read(req.Secret)
	}
	if len(req.Secret) != wire.SecretBytes {
		return admin.ReplacedSecret{}, wire.Errorf(
			wire.Code_BAD_SECRET,
			"a session's secret has %d bytes, this one %d",
			wire.SecretBytes,
			len(req.Secret),
		)
	}
	life, err := operator.CommitAuditRecord(
		ctx,
		accessLog{s.cfg.Cells},
		&wire.NoteAct{Session: req.Session, Act: "replace secret", By: req.By},
	)
	if err != nil {
		return admin.ReplacedSecret{}, err
	}
	res, err := s.apply(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: req.Session}}})
	if err == nil {
		_, err = s.apply(ctx, &wire.Command{Kind: &wire.Command_ReplaceSecret{ReplaceSecret: &wire.ReplaceSecret{
			Session:    req.Session,
			FirstEpoch: life.FirstEpoch,
			Version:    res.GetLocation().GetSecretVersion(),
			SecretHash: wire.HashSecret(req.Secret),
		}}})
	}
	if err != nil {
		return admin.ReplacedSecret{}, err
	}
	s.cfg.Log.Info("a session's secret was replaced", "session", req.Session, "by", req.By)
	return admin.ReplacedSecret{Secret: req.Secret, Unreachable: s.enforce(ctx, admin.ClientFilter{Session: req.Session})}, nil
}

// Revocations implements the method of server.Access, which documents it.
func (s *Service) Revocations(ctx context.Context, after admin.RevocationKey) ([]admin.Revocation, error) {
	var members []*wire.CellMember
	s.cfg.View(func(st *state.Reader) { members = st.Cells().List().GetMembers() })
	start := &wire.Revocation{Session: after.Session, Identity: after.Identity}
	own, err := s.serveRevocations(ctx, start)
	if err != nil {
		return nil, err
	}
	all := own.Revocations
	for _, m := range members {
		if m.GetId() != s.cfg.Cells.ID() {
			page, err := cells.Call(ctx, s.cfg.Cells, m.GetId(), callRevocations, start)
			if err != nil {
				return nil, err
			}
			all = append(all, page.Revocations...)
		}
	}
	list := make([]admin.Revocation, len(all))
	for i, v := range all {
		key := admin.RevocationKey{Session: v.GetSession(), Identity: v.GetIdentity()}
		list[i] = admin.Revocation{RevocationKey: key, At: timeOf(v.GetIssuedUs()), By: v.GetBy(), EndsInUS: int64(v.GetUntilUs())}
	}
	slices.SortFunc(list, func(a, b admin.Revocation) int {
		return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.Identity, b.Identity))
	})
	// During a handoff two cells may have the same record.
	list = slices.CompactFunc(list, func(a, b admin.Revocation) bool { return a.RevocationKey == b.RevocationKey })
	return list[:min(len(list), admin.RevocationsPage)], nil
}

// serveRevocations returns a page of this cell's revocations, without its copies of the first cell's.
func (s *Service) serveRevocations(ctx context.Context, after *wire.Revocation) (*wire.RevocationPage, error) {
	if err := s.cfg.CatchUp(ctx); err != nil {
		return nil, err
	}
	page := &wire.RevocationPage{}
	s.cfg.View(func(st *state.Reader) {
		session := after.GetSession()
		if st.Cells().ID() != wire.FirstCell {
			session = cmp.Or(session, "\x00") // before all ids
		}
		page.Revocations = st.Revocations(session, after.GetIdentity(), admin.RevocationsPage)
		for _, v := range page.Revocations {
			if v.UntilUs != 0 {
				v.UntilUs = uint64(max(1, int64(v.UntilUs-st.TimeUS())))
			}
		}
	})
	return page, nil
}

// LiftRevocation implements the method of server.Access, which documents it.
func (s *Service) LiftRevocation(ctx context.Context, key admin.RevocationKey) (bool, error) {
	lift := func(issuedUS uint64) (*wire.Result, error) {
		return s.apply(ctx, &wire.Command{Kind: &wire.Command_LiftRevocation{LiftRevocation: &wire.LiftRevocation{
			Session: key.Session, Identity: key.Identity, IssuedUs: int64(issuedUS),
		}}})
	}
	res, err := lift(0) // its refusal names the revocation that is in force
	if res.GetCode() == wire.Code_CHANGE_MISMATCH {
		res, err = lift(res.GetCurrent())
	}
	if err != nil || res.GetDuplicate() {
		return false, err
	}
	s.cfg.Log.Info("a revocation was lifted", "session", key.Session, "identity", key.Identity)
	if key.Session == "" {
		s.cfg.Cells.SpreadSettings(ctx)
	}
	return true, nil
}

// apply commits a command, and turns a refusal into an error.
func (s *Service) apply(ctx context.Context, cmd *wire.Command) (*wire.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.CommitTimeout)
	defer cancel()
	res, err := accessLog{s.cfg.Cells}.ProposeWait(ctx, cmd)
	if err != nil {
		code := wire.Code_UNAVAILABLE
		if wire.CodeOf(err) == wire.Code_RETRY { // another cell is at fault, not this node
			code = wire.Code_RETRY
		}
		return nil, wire.Errorf(code, "the change may or may not have been made: repeat it (%v)", err)
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		return res[0], nil
	case wire.Code_TOO_MANY:
		return nil, wire.Errorf(code, "the cluster has %d revocations, which is the most: lift some", wire.RevocationsMax)
	default:
		return res[0], wire.Errorf(code, "the session or its revocation has ended or changed in the meantime")
	}
}

// enforce makes all workers disconnect the revoked clients that f selects. It
// returns the names of the workers that could not be reached.
func (s *Service) enforce(ctx context.Context, f admin.ClientFilter) []string {
	all, _ := s.gatherClients(ctx, clientsRequest{ClientFilter: f, Enforce: true}) // f is known to be valid
	return all.Unreachable
}

func (s *Service) gatherClients(ctx context.Context, req clientsRequest) (all clientsResponse, err error) {
	if _, err := hex.DecodeString(req.Client); err != nil {
		return all, wire.Errorf(wire.Code_BAD_REQUEST, "invalid client id %q: `baton clients` lists them", req.Client)
	}
	responses, unreachable := s.broadcast(ctx, req)
	all.Clients, all.Unreachable = []admin.ClientInfo{}, unreachable
	for _, r := range responses {
		all.Clients, all.Unreachable = append(all.Clients, r.Clients...), append(all.Unreachable, r.Unreachable...)
		all.Total, all.Tokens = all.Total+r.Total, all.Tokens+r.Tokens
		all.NewestUS = max(all.NewestUS, r.NewestUS)
	}
	all.Clients = firstClients(all.Clients, req.Limit)
	slices.Sort(all.Unreachable)
	return all, nil
}

// serve answers a clientsRequest for this node.
func (s *Service) serve(ctx context.Context, req clientsRequest) (resp clientsResponse, _ error) {
	instance, _ := hex.DecodeString(req.Client) // the sender has checked it
	if req.Enforce {
		if s.cfg.CatchUp(ctx) != nil {
			resp.Unreachable = []string{s.cfg.Name}
		}
		s.cfg.Worker.Enforce(req.Session, req.Identity, instance)
		if req.Client == "" {
			s.cfg.Gate.Forget(req.Session, req.Identity)
		}
		return resp, nil
	}
	if req.Client == "" {
		s.addUnattached(&resp, req.ClientFilter)
	}
	for _, c := range s.cfg.Worker.Clients(req.Session, req.Identity) {
		if req.Client != "" && string(c.Instance) != string(instance) {
			continue
		}
		resp.NewestUS = max(resp.NewestUS, c.Grant.GetIssuedUs())
		resp.Clients = append(resp.Clients, admin.ClientInfo{
			Session:    c.Session,
			Client:     hex.EncodeToString(c.Instance),
			Identity:   c.Grant.GetIdentity(),
			Permission: c.Permission.Label(),
			Via:        admin.ViaAttachment,
			Address:    admission.FormatAddress(c.Grant.GetAddress()),
			Node:       s.cfg.Name,
			Expires:    timeOf(c.Grant.GetExpiresUs()),
		})
	}
	resp.Total, resp.Clients = len(resp.Clients), firstClients(resp.Clients, req.Limit)
	return resp, nil
}

// addUnattached adds this node's callers that no owner knows.
func (s *Service) addUnattached(resp *clientsResponse, f admin.ClientFilter) {
	var list []admission.Listed
	list, resp.NewestUS = s.cfg.Gate.List(f.Session, f.Identity)
	for _, c := range list {
		info := admin.ClientInfo{
			Session: c.Session, Identity: c.Grant.GetIdentity(), Token: c.Token.GetName(), Via: string(c.Port), Node: s.cfg.Name,
			Address: admission.FormatAddress(c.Grant.GetAddress()), Expires: timeOf(c.Grant.GetExpiresUs()), IdleUS: c.Idle.Microseconds(),
		}
		if c.Port == admission.HTTP {
			info.Permission = c.Permission.Label()
		}
		resp.Clients = append(resp.Clients, info)
		if c.Token != nil {
			resp.Tokens++
		}
	}
}

// firstClients sorts list and cuts it to a ClientFilter's limit.
func firstClients(list []admin.ClientInfo, limit int) []admin.ClientInfo {
	slices.SortFunc(list, func(a, b admin.ClientInfo) int {
		return cmp.Or(
			cmp.Compare(a.Session, b.Session),
			cmp.Compare(a.Identity, b.Identity),
			cmp.Compare(a.Token, b.Token),
			cmp.Compare(a.Client, b.Client),
		)
	})
	if limit <= 0 {
		limit = 1000
	}
	return list[:min(len(list), limit, admin.ClientsListMax)]
}

// callClients carries a clientsRequest to another node.
var callClients = peer.Method[clientsRequest, clientsResponse]{Name: "node.clients", ServedBy: peer.AnyNode, HasOptions: true}

// callRevocations requests a page of revocations from another cell.
var callRevocations = peer.Method[*wire.Revocation, *wire.RevocationPage]{Name: "cell.revocations", ServedBy: peer.NodeOfCell}

// accessLog commits each command in the cell of its session, or in the first cell if it names no session.
type accessLog struct{ cells *cells.Client }

func (l accessLog) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	cmd := cmds[0] // Service proposes one command at a time
	if cmd.Session() == "" {
		return l.cells.Propose(ctx, wire.FirstCell, cmd)
	}
	res, err := l.cells.ProposeForSession(ctx, cmd)
	return []*wire.Result{res}, err
}

// cellsServing returns a filter for the cells that may serve callers of a session: its own and those that are up, or all
// if its own does not respond. An empty id stands for all sessions.
func (s *Service) cellsServing(ctx context.Context, session string) func(cell uint32) bool {
	if session != "" && s.cfg.Cells.Enabled() {
		if res, err := s.apply(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: session}}}); err == nil {
			isUp := s.cfg.Cells.UpCells()
			return func(cell uint32) bool { return cell == res.GetCell() || isUp(cell) }
		}
	}
	return func(uint32) bool { return true }
}

// broadcast runs serve on all workers that are not fenced and may have such clients. It returns their responses, and
// the names of the workers that failed.
func (s *Service) broadcast(ctx context.Context, req clientsRequest) (map[string]clientsResponse, []string) {
	workers := s.cfg.Roster.UnfencedWorkersOf(s.cellsServing(ctx, req.Session))
	return roster.CallWorkers(ctx, s.cfg.Roster, workers, callClients, req)
}
