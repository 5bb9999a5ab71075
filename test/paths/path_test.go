package paths

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// The kinds of handlers, and the places through which a client reaches a session.
var (
	languages = []string{"Go", "TypeScript", "Python"}
	places    = []string{"owner", "other node", "other cell"}
)

// route names a path.
type route struct {
	driver         *driver
	handler, place string
}

func (r route) String() string { return r.driver.name + "," + r.handler + "," + r.place }

// path is one run of a scenario. All paths of a scenario run at the same time.
type path struct {
	*testing.T
	route
	ctx      context.Context
	cluster  *cluster
	number   int // differs in all runs
	meeting  *meeting
	scenario *testing.T
	limit    string // why the path keeps only a part of the promise
}

// name returns a name that no other run has.
func (p *path) name(base string) string { return fmt.Sprint(base, "-", p.number) }

// id returns the id of a session with the path's kind of handler.
func (p *path) id(base string) string {
	return strings.ToLower(p.handler) + ":" + p.cluster.tag + p.name(base)
}

func secretOf(id string) []byte {
	sum := sha256.Sum256([]byte(id))
	return sum[:]
}

// prepare opens a session for a user, which may be empty, at the owner, and leaves it.
func (p *path) prepare(user string, o baton.OpenOptions) (id string) {
	p.Helper()
	if o.Secret == nil {
		o.Secret = secretOf(o.ID)
	}
	s, err := p.cluster.backstage.Open(context.WithValue(p.ctx, userKey{}, user), o)
	rig.Must(p, err)
	owner := s.Owner().Name
	rig.Must(p, s.Detach(p.ctx))
	if owner != p.cluster.owner.Name {
		p.move(o.ID, p.cluster.owner)
	}
	return o.ID
}

// room prepares a shared session.
func (p *path) room() (id string) {
	p.Helper()
	return p.prepare("", baton.OpenOptions{ID: p.id("room"), Shared: true})
}

func (p *path) move(id string, to *localcluster.Node) {
	p.Helper()
	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.MigrationInfo, error) {
		return a.Migrate(p.ctx, admin.MigrateRequest{Session: id, To: to.Name})
	})
	rig.Must(p, err)
}

// entry returns the node to which the path's clients connect.
func (p *path) entry() *localcluster.Node {
	return []*localcluster.Node{p.cluster.owner, p.cluster.peer, p.cluster.foreign}[slices.Index(places, p.place)]
}

func (p *path) dial(credentials string) client {
	return p.driver.dial(p.T, p.cluster, login{credentials: credentials, addr: p.entry().User, relayed: p.place != "owner"})
}

// join returns the handle of a new client for a session.
func (p *path) join(credentials, id string) session {
	return p.dial(credentials).session(id, secretOf(id))
}

// joinWithSpare is join for a scenario in which the owner is lost.
func (p *path) joinWithSpare(credentials, id string) session {
	if p.place != "owner" {
		return p.join(credentials, id)
	}
	return p.driver.dial(p.T, p.cluster, login{credentials: credentials, addr: p.entry().User, spare: p.cluster.peer.User}).
		session(id, secretOf(id))
}

// joinFrom returns the handle of an anonymous client behind a proxy, which says that the client has an address.
func (p *path) joinFrom(address, id string) session {
	proxy := httptest.NewServer(
		&httputil.ReverseProxy{ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0), Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: p.entry().User})
			r.Out.Header.Set("X-Forwarded-For", "192.0.2.1, "+address) // the client has made up the first
		}},
	)
	p.Cleanup(func() {
		proxy.CloseClientConnections()
		proxy.Close()
	})
	return p.driver.dial(p.T, p.cluster, login{addr: proxy.Listener.Addr().String()}).session(id, secretOf(id))
}

// add calls the method add, and checks its sum.
func (p *path) add(s session, want int, in input) {
	p.Helper()
	if out, err := s.call(p.ctx, "add", in); err != nil || out.N != want {
		p.Fatalf("add has returned %d, %v; want %d", out.N, err, want)
	}
}

func (p *path) checkCount(s session, want int) {
	p.Helper()
	if out, err := s.query(p.ctx, "count", input{}); err != nil || out.N != want {
		p.Fatalf("the count is %d, %v; want %d", out.N, err, want)
	}
}

func (p *path) checkRefused(what string, err error, codes ...string) {
	p.Helper()
	if err == nil || !slices.Contains(codes, codeOf(err)) {
		p.Fatalf("%s has got %v; want one of %v", what, err, codes)
	}
}

// clients returns the operator's list of the callers of a session with an identity.
func (p *path) clients(id, identity string) []admin.ClientInfo {
	p.Helper()
	list, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.ClientList, error) {
		return a.Clients(p.ctx, admin.ClientFilter{Session: id, Identity: identity})
	})
	rig.Must(p, err)
	return list.Clients
}

// feed is what a listener gets.
type feed struct {
	p      *path
	events chan event
	ended  chan error
	last   int // the last push that was checked
}

func (p *path) listen(s session) *feed {
	f := &feed{p: p, events: make(chan event, 1000), ended: make(chan error, 1)}
	go func() {
		f.ended <- s.listen(p.ctx, func(e event) {
			if len(f.events) < cap(f.events) { // the clients of pages share a goroutine, which must not block
				f.events <- e
			}
		})
	}()
	return f
}

// follow is listen that returns when the listener gets pushes. It calls add with caller until then, and returns the count.
func (p *path) follow(s, caller session) (f *feed, count int) {
	p.Helper()
	f = p.listen(s)
	rig.Must(p, until(p.ctx, "the listener gets a push", func() bool {
		if len(f.ended) > 0 {
			p.Fatal("the listener has ended:", <-f.ended)
		}
		out, err := caller.call(p.ctx, "add", input{})
		rig.Must(p, err)
		count = out.N
		return len(f.events) > 0
	}))
	f.last = (<-f.events).n
	f.expectUpTo(count)
	return f, count
}

// next returns the next event, or the reason why there is none.
func (f *feed) next() (event, error) {
	select {
	case e := <-f.events:
		return e, nil
	case err := <-f.ended:
		f.ended <- err
		if len(f.events) > 0 {
			return <-f.events, nil
		}
		return event{}, err
	}
}

// expectUpTo checks that each further push up to n arrives once, in order and without a gap.
func (f *feed) expectUpTo(n int) {
	f.p.Helper()
	for ; f.last < n; f.last++ {
		if e, err := f.next(); err != nil || e != (event{n: f.last + 1}) {
			f.p.Fatalf("after push %d the listener has got %+v, %v", f.last, e, err)
		}
	}
}

// expectEnd checks that the listener gets no further push, and ends with one of some codes.
func (f *feed) expectEnd(codes ...string) {
	f.p.Helper()
	e, err := f.next()
	f.p.checkRefused(fmt.Sprintf("the listener, after push %d and with %+v,", f.last, e), err, codes...)
}

// together waits for the other paths of the scenario, and runs fn once for all.
func (p *path) together(fn func() error) {
	p.Helper()
	rig.Must(p, p.meeting.meet(fn))
}

// atEnd runs fn when all paths of the scenario have ended.
func (p *path) atEnd(fn func(context.Context) error) {
	p.scenario.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		rig.Must(p.scenario, fn(ctx))
	})
}

// alone runs fn while no other path does.
func (p *path) alone(fn func()) {
	p.meeting.turn.Lock()
	defer p.meeting.turn.Unlock()
	fn()
}

// meeting lets the paths of a scenario wait for each other. A path that has ended is not waited for.
type meeting struct {
	turn sync.Mutex

	mu               sync.Mutex
	running, waiting int
	fn               func() error
	next             *outcome
}

type outcome struct {
	done chan struct{}
	err  error
}

func (m *meeting) meet(fn func() error) error {
	m.mu.Lock()
	m.waiting++
	if m.next == nil {
		m.fn, m.next = fn, &outcome{done: make(chan struct{})}
	}
	o := m.next
	m.runIfComplete()
	<-o.done
	return o.err
}

func (m *meeting) leave() {
	m.mu.Lock()
	m.running--
	m.runIfComplete()
}

// runIfComplete unlocks m.mu.
func (m *meeting) runIfComplete() {
	defer m.mu.Unlock()
	if o := m.next; o != nil && m.waiting == m.running {
		o.err, m.next, m.waiting = m.fn(), nil, 0
		close(o.done)
	}
}
