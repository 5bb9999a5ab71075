package server

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

// TestQuotas: a user has as many sessions and bytes as the cluster allows now; others do
// not notice.
func TestQuotas(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), formerTime)
	defer cancel()
	n, _ := openSole(t, handlers.KV(), func(cfg *Config) {
		cfg.Authorize = func(_ context.Context, r AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
	})
	operator, err := admin.Dial(ctx, admin.Config{Addrs: []string{n.mgmt.Addr().String()}, PKI: n.cfg.PKI})
	check(t, err)
	defer operator.Close()
	limit := func(c admin.LimitsChange) {
		t.Helper()
		l, err := operator.SetLimits(ctx, c)
		check(t, err)
		if c.Identity != nil && l.Identity != *c.Identity || c.AddressBytes != nil && l.AddressBytes != *c.AddressBytes {
			t.Errorf("the limits are %+v", l)
		}
	}
	open := func(who, id string) (*baton.Session, error) {
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: n.cfg.PKI, Credentials: baton.Token(who)})
		check(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c.Open(ctx, baton.OpenOptions{ID: id})
	}
	exceeded := func(what string, err error) {
		t.Helper()
		if wire.CodeOf(err) != wire.Code_QUOTA_EXCEEDED {
			t.Errorf("%s: %v", what, err)
		}
	}

	limit(admin.LimitsChange{Identity: &admin.Quota{Sessions: 2}})
	first, err := open("ada", "a1")
	check(t, err)
	second, err := open("ada", "a2")
	check(t, err)
	_, err = open("ada", "a3")
	exceeded("a third session", err)
	_, err = open("bob", "b1")
	check(t, err)
	check(t, first.Destroy(ctx))
	_, err = open("ada", "a3")
	check(t, err)

	limit(admin.LimitsChange{Identity: &admin.Quota{Bytes: 10_000}})
	_, err = second.Put(ctx, "k", make([]byte, 10_000))
	exceeded("a large value", err)
	_, err = second.Put(ctx, "k", make([]byte, 10))
	check(t, err)

	limit(admin.LimitsChange{Identity: &admin.Quota{}, AddressBytes: new(uint64(10_000))})
	anonymous, err := open("", "e1")
	check(t, err)
	_, err = anonymous.Put(ctx, "k", make([]byte, 10_000))
	exceeded("a large value from the address", err)
}

// TestAlarmHasAnIdentity: that of the client that opened the session.
func TestAlarmHasAnIdentity(t *testing.T) {
	t.Parallel()
	mux := handlers.NewMux()
	mux.Handle("later", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, tx.SetAlarm("a", time.Now(), nil) })
	mux.OnAlarm(func(tx *handlers.Tx, _ string, _ []byte) error { return tx.Push([]byte(tx.Identity().Name)) })
	n, _ := openSole(t, mux, func(cfg *Config) {
		cfg.Authorize = func(context.Context, AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: "ada"}, nil
		}
	})
	c, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: n.cfg.PKI})
	check(t, err)
	defer c.Close()
	s, err := c.Open(t.Context(), baton.OpenOptions{})
	check(t, err)
	pushed := make(chan string, 1)
	s.OnPush(func(p baton.Push) { pushed <- string(p.Payload) })
	_, err = s.Call(t.Context(), "later", nil)
	check(t, err)
	if who := <-pushed; who != "ada" {
		t.Errorf("the alarm's handler gets the identity %q", who)
	}
}
