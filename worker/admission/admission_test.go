package admission

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

func user(name string) wire.CallerKey { return wire.CallerKey{Kind: wire.CallerUser, Name: name} }

// P9: any number of callers that take all they can get leave space for a modest caller.
func TestBudgetKeepsSpaceForModestCallers(t *testing.T) {
	b := Budget{Limits: Limits{Page: Usage{16, 1600}, Pages: Usage{64, 6400}, All: Usage{128, 12800}}}
	for i := range 100 {
		err := b.Reserve(user(fmt.Sprint(i)), Usage{1, 1600})
		if want := map[bool]wire.Code{true: wire.Code_OK, false: wire.Code_OVERLOADED}[i < 3]; wire.CodeOf(err) != want {
			t.Fatalf("caller %d: %v, want %v", i, err, want)
		}
	}
	if err := b.Reserve(user("0"), Usage{1, 1}); wire.CodeOf(err) != wire.Code_TOO_MANY {
		t.Errorf("beyond its share a caller gets %v", err)
	}
	if err := errors.Join(b.Reserve(user("heavy"), Usage{1, 800}), b.Reserve(user("modest"), Usage{1, 100})); err != nil {
		t.Error(err)
	}
}

func TestProxies(t *testing.T) {
	proxies, err := ParseProxies([]string{"10.0.0.0/8", "::1"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		remote    string
		forwarded []string
		want      string
	}{
		{"192.0.2.1:5", []string{"198.51.100.7"}, "192.0.2.1:5"},
		{"10.0.0.1:5", nil, "10.0.0.1:5"},
		{"10.0.0.1:5", []string{"203.0.113.9, 198.51.100.7"}, "198.51.100.7:0"},
		{"10.0.0.1:5", []string{"203.0.113.9", "198.51.100.7:80, 10.0.0.2"}, "198.51.100.7:80"},
		{"10.0.0.1:5", []string{"203.0.113.9, unknown"}, "10.0.0.1:5"},
		{"[::1]:5", []string{"2001:db8::7"}, "[2001:db8::7]:0"},
		{"[::ffff:10.0.0.1]:5", []string{"198.51.100.7"}, "198.51.100.7:0"},
	} {
		if got := proxies.Client(&http.Request{RemoteAddr: c.remote, Header: http.Header{"X-Forwarded-For": c.forwarded}}); got != c.want {
			t.Errorf("from %s for %q: %s, want %s", c.remote, c.forwarded, got, c.want)
		}
	}
	if _, err := ParseProxies([]string{"proxy.example.com"}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("a host name: %v", err)
	}
}

func newGate() *CallerGate {
	return NewCallerGate(Config{UserRate: 1 << 20, Clock: env.OSClock{}, Wall: time.Now, Log: slog.New(slog.DiscardHandler)})
}

func request(g *CallerGate, session string, grant *wire.Grant) {
	c := g.Admit(Credentials{Port: HTTP, Grant: grant, Session: session})
	c.Leave()
}

func TestGateForgetsIdleCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, ahead := newGate(), time.Now().Add(time.Hour).UnixMicro()
		request(g, "s", &wire.Grant{Identity: "eve", IssuedUs: ahead})
		const idle = 30 * time.Second
		time.Sleep(idle)
		if list, _ := g.List("s", ""); len(list) != 1 || list[0].Idle != idle {
			t.Errorf("after a request the list is %v", list)
		}
		for i := range 10_000 {
			time.Sleep(100 * time.Millisecond)
			request(g, fmt.Sprint(i), &wire.Grant{Identity: fmt.Sprint(i)})
		}
		if list, issuedUS := g.List("", "eve"); len(list) > 0 || issuedUS != ahead {
			t.Errorf("much later the list is %v, and the newest credentials are from %d", list, issuedUS)
		}
		if len(g.accounts) > 1300 {
			t.Errorf("%d accounts for the 600 callers of the last minute", len(g.accounts))
		}
	})
}

func TestTokenHasItsOwnRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate()
		for perSecond, want := range map[uint64]time.Duration{0: 0, 1 << 20: 8750 * time.Millisecond, 2 << 20: 4375 * time.Millisecond} {
			began := time.Now()
			for range 10 {
				c := g.Admit(Credentials{Port: HTTP, Token: &wire.APIToken{Name: "shop", Rate: perSecond}})
				if err := c.Await(t.Context(), 1<<20); err != nil {
					t.Fatal(err)
				}
				c.Leave()
			}
			if took := time.Since(began); took != want {
				t.Errorf("10 MiB at %d bytes a second took %v of virtual time, want %v", perSecond, took, want)
			}
		}
	})
}

// P9: a caller cannot start more queries than a second pays for before their replies are charged.
func TestQueriesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, running := newGate(), make(chan *Caller, 20)
		for range cap(running) {
			go func() {
				if c := g.Admit(Credentials{Port: HTTP, Grant: &wire.Grant{Identity: "eve"}}); c.AwaitQuery(t.Context()) == nil {
					running <- c
				}
			}()
		}
		for range 2 {
			synctest.Wait()
			if len(running) != 4 {
				t.Errorf("%d queries run at 1 MiB a second", len(running))
			}
			(<-running).Leave()
		}
	})
}
