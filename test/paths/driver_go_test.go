package paths

import (
	"context"
	"encoding/json"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
)

type goClient struct{ *baton.Client }

func dialGo(t *testing.T, c *cluster, l login) client {
	conn, err := baton.Dial(
		t.Context(),
		baton.ClientConfig{Addrs: l.addrs(), PKI: c.PKI, RelayOnly: l.relayed, Credentials: baton.Token(l.credentials)},
	)
	rig.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return goClient{conn}
}

func (c goClient) open(ctx context.Context, id string) error {
	_, err := c.Open(ctx, baton.OpenOptions{ID: id})
	return err
}

func (c goClient) session(id string, secret []byte) session {
	return &goSession{client: c.Client, id: id, secret: secret}
}

type goSession struct {
	client *baton.Client
	id     string
	secret []byte

	mu      sync.Mutex
	member  *baton.Session
	signals goSignals
}

func (s *goSession) request(ctx context.Context, in input, send func(*baton.Session, []byte) (baton.Reply, error)) (out output, err error) {
	s.mu.Lock()
	if s.member == nil && s.secret == nil {
		s.member, err = s.client.Join(ctx, s.id, baton.JoinOptions{Open: true})
	} else if s.member == nil {
		s.member, err = s.client.Resume(ctx, s.id, s.secret)
	}
	member := s.member
	s.mu.Unlock()
	if err != nil {
		return out, err
	}
	payload, _ := json.Marshal(in)
	reply, err := send(member, payload)
	if err != nil {
		return out, err
	}
	return out, json.Unmarshal(reply.Payload, &out)
}

func (s *goSession) call(ctx context.Context, method string, in input) (output, error) {
	return s.request(ctx, in, func(m *baton.Session, payload []byte) (baton.Reply, error) {
		return m.Call(ctx, methodOf(s.id, method), payload)
	})
}

func (s *goSession) query(ctx context.Context, method string, in input) (output, error) {
	return s.request(ctx, in, func(m *baton.Session, payload []byte) (baton.Reply, error) {
		return m.Query(ctx, methodOf(s.id, method), payload)
	})
}

func (s *goSession) listen(ctx context.Context, deliver func(event)) error {
	listener, err := s.attachListener(ctx)
	if err != nil {
		return err
	}
	listener.OnPush(func(p baton.Push) {
		if p.Missed > 0 {
			deliver(event{gap: true})
		}
		n, _, _ := counted.Decode(p)
		deliver(event{n: n})
	})
	select {
	case <-listener.Done():
		return listener.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *goSession) attachListener(ctx context.Context) (*baton.Session, error) {
	s.mu.Lock()
	member := s.member
	s.mu.Unlock()
	if member != nil {
		return member, nil // another handle would be another tab
	}
	if s.secret == nil {
		return s.client.Join(ctx, s.id, baton.JoinOptions{Listen: true})
	}
	return s.client.Listen(ctx, s.id, s.secret)
}

func (s *goSession) leave(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	member := s.member
	s.member = nil
	if member == nil {
		return nil
	}
	return member.Detach(ctx)
}
