package testengine

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/client"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memcluster"
	"github.com/baton-cluster/baton/rpcnet/memnet"
)

// tab is one tab of a page in one session. Like a page, it has two streams: a listener, which gets pushes and signals,
// and, if its user may call, a member, which carries requests. The Go client runs both, so it is that client which
// retries requests, and attaches again after an expulsion.
type tab struct {
	number      uint64
	session     string
	credentials credentials
	ticket      []byte // the secret of its ticket; nil for a login
	link        *memnet.Link
	recorder    *recorder

	mu       sync.Mutex
	client   *client.Client
	listener *client.Session // nil before the tab has attached, and after its end
	member   *client.Session
	end      error // why the tab is not attached
}

// credentials are what a tab shows to admitTab, as JSON.
type credentials struct {
	Identity string
	Claims   []byte
	Secret   []byte // as in wire.AttachReq.Tab
}

var errLeft = wire.Errorf(wire.Code_PERMISSION_DENIED, "the tab has left")

// newTab returns the tab of a command "join" or "login". It has yet to attach.
func newTab(cmd *command, link *memnet.Link, recorder *recorder) *tab {
	return &tab{
		number:      cmd.Tab,
		session:     cmd.Session,
		credentials: credentials{Identity: cmd.Identity, Claims: cmd.Claims, Secret: []byte(rand.Text()[:wire.IDBytes])},
		link:        link,
		recorder:    recorder,
		end:         errLeft,
	}
}

// admitTab implements memcluster.Config.Admit. It believes the credentials. It also sets the fields of the request with
// which a page's streams differ from the Go client's.
func admitTab(first *wire.ClientFrame) *wire.Grant {
	var c credentials
	attach := first.GetAttach()
	if json.Unmarshal(attach.GetCredentials(), &c) != nil {
		return &wire.Grant{}
	}
	attach.Tab = c.Secret
	attach.Guest = !attach.GetListen()
	grant := &wire.Grant{Identity: c.Identity}
	if len(c.Claims) > 0 {
		hash := sha256.Sum256(c.Claims)
		grant.Claims, grant.ClaimsHash = c.Claims, hash[:]
	}
	return grant
}

// attach opens the tab's streams. With open, a login may open its session.
func (t *tab) attach(ctx context.Context, c *memcluster.Cluster, open bool) error {
	// The client would repeat a login whose hook has failed until its deadline.
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	onAttempt := func(a client.Attempt) {
		if wire.CodeOf(a.Err) == wire.Code_HANDLER_ERROR {
			giveUp(a.Err)
		}
	}
	token, _ := json.Marshal(t.credentials)
	dialed, err := client.Dial(ctx, client.ClientConfig{
		Addrs: []string{memcluster.NodeAddr(0)}, TLS: &tls.Config{}, Network: t.link, Clock: c.Clock,
		Credentials:    func(context.Context, string) ([]byte, error) { return token, nil },
		Hooks:          client.Hooks{OnAttempt: onAttempt},
		FixedNodes:     true,
		RequestTimeout: time.Hour, // each request has a context with a deadline
	})
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.client = dialed
	t.mu.Unlock()

	firstPush := t.recorder.row(t.session).GetPushNext() // a new listener may also get earlier pushes
	var listener *client.Session
	if t.ticket != nil {
		listener, err = dialed.Listen(ctx, t.session, t.ticket)
	} else {
		listener, err = dialed.Join(ctx, t.session, client.JoinOptions{Open: open, Listen: true})
	}
	if cause := context.Cause(ctx); wire.CodeOf(cause) == wire.Code_HANDLER_ERROR {
		return cause
	}
	if err != nil {
		return err
	}
	t.listen(listener, firstPush)
	if _, err = t.joinAsMember(ctx); err == nil || wire.CodeOf(err) == wire.Code_PERMISSION_DENIED {
		return nil
	}
	_ = t.leave(ctx) // the refusal says more
	return err
}

// listen reports what the tab's listener receives.
func (t *tab) listen(listener *client.Session, firstPush uint64) {
	t.update(func() { t.listener = listener })
	listener.OnPush(func(p client.Push) {
		if p.Seq >= firstPush {
			t.recorder.add(event{Type: "received", Tab: t.number, Seq: p.Seq})
		}
	})
	listener.OnSignal(func(s *wire.Signal) {
		e := event{Type: "signal", Tab: t.number, Name: s.GetName()}
		if json.Valid(s.GetPayload()) {
			e.Value = s.GetPayload()
		}
		if s.GetTab() != "" {
			e.Caller = callerOf(wire.Tab{ID: s.GetTab(), Identity: s.GetIdentity()})
		}
		t.recorder.add(e)
	})
	go func() {
		<-listener.Done()
		t.update(func() {
			if t.listener != nil {
				t.listener, t.end = nil, listener.Err()
			}
		})
	}()
}

// joinAsMember returns the tab's member stream, and opens it if there is none. It fails with PERMISSION_DENIED if the
// tab may only listen.
func (t *tab) joinAsMember(ctx context.Context) (member *client.Session, err error) {
	_, member, err = t.streams()
	switch {
	case err != nil || member != nil:
		return member, err
	case t.ticket != nil:
		member, err = t.client.Resume(ctx, t.session, t.ticket)
	default:
		member, err = t.client.Join(ctx, t.session, client.JoinOptions{})
	}
	if err != nil {
		return nil, err
	}
	t.update(func() { t.member = member })
	go func() {
		<-member.Done()
		t.update(func() { t.member = nil })
	}()
	return member, nil
}

// streams returns the tab's streams, of which member may be nil. It fails if the tab is not attached.
func (t *tab) streams() (listener, member *client.Session, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listener == nil {
		return nil, nil, t.end
	}
	return t.listener, t.member, nil
}

func (t *tab) isAttached() bool {
	_, _, err := t.streams()
	return err == nil
}

// update changes the tab's streams, and reports its permission, which is empty if the tab is not attached.
func (t *tab) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	identity := t.credentials.Identity
	id := wire.TabID(identity, t.credentials.Secret)
	e := event{Type: "tab", Tab: t.number, Session: t.session, Caller: callerOf(wire.Tab{ID: id, Identity: identity})}
	switch {
	case t.listener == nil:
	case t.member == nil:
		e.Permission = wire.Permission_PERMISSION_LISTEN.Label()
	default:
		e.Permission = t.member.Permission().Label()
	}
	t.recorder.add(e)
}

func (t *tab) call(ctx context.Context, name string, input []byte) ([]byte, error) {
	member, err := t.joinAsMember(ctx)
	if err != nil {
		return nil, err
	}
	reply, err := member.Call(ctx, name, input)
	return reply.Payload, err
}

func (t *tab) query(ctx context.Context, name string, input []byte) ([]byte, error) {
	stream, member, err := t.streams()
	if err != nil {
		return nil, err
	}
	if member != nil {
		stream = member
	}
	reply, err := stream.Query(ctx, name, input)
	return reply.Payload, err
}

func (t *tab) sendSignal(ctx context.Context, name string, value []byte) error {
	member, err := t.joinAsMember(ctx)
	if err != nil {
		return err
	}
	return member.SendSignal(name, value)
}

// leave detaches the tab, if it is attached.
func (t *tab) leave(ctx context.Context) (err error) {
	listener, member, _ := t.streams()
	if listener == nil {
		return nil
	}
	t.update(func() { t.listener = nil })
	err = listener.Detach(ctx)
	if err == nil && member != nil {
		err = member.Detach(ctx)
	}
	t.close()
	return err
}

// drop cuts the tab's connection, without a word to the node.
func (t *tab) drop() {
	t.update(func() { t.listener = nil })
	t.link.Cut()
}

// close ends the tab's connection.
func (t *tab) close() {
	t.mu.Lock()
	dialed := t.client
	t.mu.Unlock()
	if dialed != nil {
		_ = dialed.Close()
	}
}

// rejoin follows an expulsion of the tab's user. The streams attach again by themselves, or end. rejoin waits for that
// with a request on each, and then tries to open the member stream if the tab has none.
func (t *tab) rejoin(ctx context.Context) error {
	listener, member, _ := t.streams()
	for _, stream := range []*client.Session{listener, member} {
		if stream != nil {
			_, _ = stream.Query(ctx, "testengine/none", nil) // any outcome comes after the attach
		}
	}
	if member == nil {
		_, _ = t.joinAsMember(ctx) // a refusal leaves the tab a listener
	}
	return nil
}
