package sim

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/sleepers"
)

// backEnd sends requests with an API token from the operator's host.
type backEnd struct {
	w     *world
	token string
}

func (w *world) newBackEnd(a *admin.Client) backEnd {
	return w.newBackEndWith(a, admin.APITokenRequest{Name: "site"})
}

func (w *world) newBackEndWith(a *admin.Client, req admin.APITokenRequest) backEnd {
	token, _, err := a.CreateAPIToken(w.clients[0].within(patience), req)
	rig.Must(w.t, err)
	return backEnd{w, token}
}

func (b backEnd) send(ctx context.Context, m *machine, r sleepers.Request) sleepers.Response {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, r.Method, "http://"+m.user()+"/v1/sessions/"+r.Path, strings.NewReader(r.Body))
	req.Header.Set("Authorization", "Bearer "+b.token)
	if r.Key != "" {
		req.Header.Set("Idempotency-Key", r.Key)
	}
	transport := &http.Transport{
		DialContext:       func(_ context.Context, _, addr string) (net.Conn, error) { return b.w.host(adminIP).Dial(ctx, addr) },
		DisableKeepAlives: true,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return sleepers.Response{}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return sleepers.Response{}
	}
	return sleepers.Response{Status: resp.StatusCode, Body: string(body), IsAsleep: resp.Header.Get("Baton-Leader") != ""}
}

// dial returns a client that sends its first attempts over a socket to m. The caller must close it.
func (b backEnd) dial(m *machine) *backend.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(b.w.ctx, cancel)() // net/http lets a dial outlive its request
		return b.w.host(adminIP).Dial(ctx, addr)
	}
	client, err := backend.New(backend.Config{Nodes: []string{"http://" + m.user()}, Token: b.token, Dial: dial})
	rig.Must(b.w.t, err)
	return client
}

// expect sends a request such as "GET id/keys" or "PUT id/keys/k BODY" without a key, and checks its status.
func (b backEnd) expect(status int, m *machine, request string) sleepers.Response {
	parts := append(strings.SplitN(request, " ", 3), "")
	resp := b.send(b.w.ctx, m, sleepers.Request{Method: parts[0], Path: parts[1], Body: parts[2]})
	if resp.Status != status {
		b.w.violation("%s at %s: got %v, want the status %d", request, m.name, resp, status)
	}
	return resp
}

// loadSleepers starts so many writers of package sleepers, which use the given machines.
func (w *world) loadSleepers(a *admin.Client, machines []*machine, writers int) *sleepers.Load {
	b, c, machines := w.newBackEnd(a), w.clients[0], slices.Clone(machines)
	l := &sleepers.Load{
		Send: func(ctx context.Context, rng *rand.Rand, r sleepers.Request) sleepers.Response {
			return b.send(ctx, machines[rng.IntN(len(machines))], r)
		},
		Pause: func(ctx context.Context, rng *rand.Rand, most float64) {
			w.pause(ctx.Done(), rng, time.Duration(most*float64(shortSleep)))
		},
		Complain: func(kind, session, text string) { w.violation("%s: %s: %s", kind, session, text) },
	}
	crowded := w.newBackEndWith(a, admin.APITokenRequest{Name: "crowded", Limits: admin.TokenLimits{Sessions: sleepers.CrowdedQuota}})
	for _, m := range machines {
		l.Backends = append(l.Backends, b.dial(m))
		l.Crowded = append(l.Crowded, crowded.dial(m))
	}
	var running sync.WaitGroup
	running.Add(2*writers + 2)
	for _, run := range []func(context.Context, *rand.Rand){l.RunCrowd, l.RunTogether} {
		c.run(func(rng *rand.Rand) {
			defer running.Done()
			run(c.ctx, rng)
		})
	}
	for i := range writers {
		for _, run := range []func(context.Context, string, *rand.Rand){l.Run, l.RunLogins} {
			c.run(func(rng *rand.Rand) {
				defer running.Done()
				run(c.ctx, fmt.Sprint(i), rng)
			})
		}
	}
	w.spawn(func() {
		running.Wait()
		l.Close()
	})
	return l
}

// U2: a leader that is cut off does not know yet that the others have replaced it.
func TestDeposedLeaderReadsNoSleepingSession(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		b, former, other := s.newBackEnd(s.admin), s.leader(), s.followers()[0]
		b.expect(200, former, "PUT s/keys/k?open 1")
		time.Sleep(2 * time.Second)
		for _, m := range s.machines {
			s.net.shape(former.ip, m.ip, func(l *link) { l.cut = true })
			s.net.shape(m.ip, former.ip, func(l *link) { l.cut = true })
		}
		b.expect(200, other, "PUT s/keys/k 2")
		if resp := b.send(s.ctx, former, sleepers.Request{Method: "GET", Path: "s/keys/k"}); resp.Body == "1" {
			s.violation("the former leader has read 1 after the write of 2")
		}
		s.net.heal()
	})
}

// U1: the leader's replica has a write before the owner learns of its commit.
func TestLeaderReadsNoAwakeSession(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		b, leader, owner := s.newBackEnd(s.admin), s.leader(), s.followers()[0]
		session := s.openAt("s", owner, time.Hour)
		b.expect(200, leader, "PUT s/keys/k 1")
		s.net.shape(leader.ip, owner.ip, func(l *link) { l.delay = 100 * time.Millisecond })
		s.spawn(func() { b.expect(200, owner, "PUT s/keys/k 2") })
		for range 20 {
			first := b.expect(200, leader, "GET s/keys/k").Body
			second, err := owner.running().Query(s.c.within(callTime), session.ID(), kv.MethodGet, kv.EncodeFields([]byte("k")))
			rig.Must(t, err)
			if first == "2" && !strings.HasSuffix(string(second), "2") {
				s.violation("the owner has read 1 after the leader has read 2")
			}
		}
	})
}

// A write that opens its session is one step, also at a node that still knows an owner of the former session.
func TestOpeningWriteAtAStaleNode(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		b, leader, stale := s.newBackEnd(s.admin), s.leader(), s.followers()[0]
		s.openAt("s", leader, time.Hour)
		time.Sleep(time.Second)
		s.net.shape(leader.ip, stale.ip, func(l *link) { l.delay = 100 * time.Millisecond })
		b.expect(204, leader, "DELETE s")
		if !b.expect(200, stale, "PUT s/keys/k?open 1").IsAsleep {
			s.violation("the session was opened empty, and written afterwards")
		}
	})
}

// TestCommandsOfLogins counts what each request for a sleeping session costs the log, at each node.
func TestCommandsOfLogins(t *testing.T) {
	commands := commandCounter{byKind: map[string]int{}}
	prepare := func(w *world) {
		for _, m := range w.machines {
			m.disk.check = commands.add
		}
	}
	preparedScene(t, 1, lightLAN, prepare, func(s *stage) {
		b := s.newBackEnd(s.admin)
		for _, step := range []struct {
			pause   time.Duration
			request string
			status  int
			command string
		}{
			{time.Second, `POST ID/keys?open {"set":{"a":1,"b":2},"ttl_s":40}`, 200, "Write"},
			{3 * time.Second, "GET ID/keys", 200, ""},
			{0, "GET ID/keys/a", 200, ""},
			{10 * time.Second, "GET ID/keys?peek", 200, ""},
			{0, "GET ID/keys", 200, "RenewSession"},
			{0, "POST ID/keys/a/incr", 200, "Write"},
			{0, "DELETE ID", 204, "CloseUnowned"},
			{0, "GET ID/keys", 404, ""},
		} {
			time.Sleep(step.pause)
			commands.take()
			for _, m := range s.machines {
				b.expect(step.status, m, strings.Replace(step.request, "ID", m.name, 1))
			}
			got, want := commands.take(), map[string]int{step.command: len(s.machines)}
			delete(want, "")
			maps.DeleteFunc(got, func(kind string, n int) bool { return n == 1 && (kind == "Tick" || kind == "SyncTime") })
			if !maps.Equal(got, want) {
				s.violation("%s has cost %v, want %v", step.request, got, want)
			}
		}
	})
}

// S16: neither an attached client, nor the TTL never, nor an election delays a deadline.
func TestDeadlineHasNoGrace(t *testing.T) {
	prepare := func(w *world) {
		for _, m := range w.machines {
			m.clock.makeTrue()
			m.clock.wall = 0
		}
	}
	preparedScene(t, 1, lightLAN, prepare, func(s *stage) {
		b, via := s.newBackEnd(s.admin), s.followers()[0]
		attached, deadline := s.openAt("attached", via, time.Hour), time.Now().Add(10*time.Second)
		for _, id := range []string{"attached", "asleep", "unread", "moved"} {
			b.expect(200, via, fmt.Sprintf(`POST %s/keys?open {"ttl_s":"never","deadline_ms":%d}`, id, deadline.UnixMilli()))
		}
		b.expect(200, via, fmt.Sprintf(`POST moved/keys {"deadline_ms":%d}`, deadline.Add(time.Hour).UnixMilli()))
		s.leader().stop(true)
		time.Sleep(time.Until(deadline) - 200*time.Millisecond)
		b.expect(200, via, "GET attached/keys")
		b.expect(200, via, "GET asleep/keys")
		time.Sleep(time.Until(deadline) + 50*time.Millisecond)
		b.expect(404, via, "GET asleep/keys")
		b.expect(200, via, "GET moved/keys")
		if _, err := attached.Get(s.c.within(callTime), "k"); err == nil {
			s.violation("a client has read its session after the deadline")
		}
		b.expect(404, via, `POST attached/keys {"deadline_ms":0}`)
		time.Sleep(2 * time.Second)
		if s.exists("unread") {
			s.violation("the director has not removed a session after its deadline")
		}
	})
}
