package testengine

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/app"
)

// The test of P12 is in this package because it has a node with real apps in virtual time.

// A workCase is one kind of work in the session "shop:1". Its effect is a message to "shop:archive", which is larger than what
// the end of a session frees.
type workCase struct {
	run    string // the kind of the run that meets the trouble
	begins string // the fields of the result with which a call begins the work
}

var workCases = map[string]workCase{
	"task":     {"task", `,"tasks":[{"name":"work"}]`},
	"done":     {"task_result", `,"tasks":[{"name":"work"}]`},
	"alarm":    {"alarm", `,"alarms":[{"name":"work"}]`},
	"message":  {"work", `,"messages":[{"to":"shop:1","name":"work"}]`},
	"onExpiry": {"expiry", ""},
	"onLeave":  {"leave", ""},
	"close":    {"stream_close", ""},
}

// shop is an app that speaks the protocol itself.
type shop struct {
	workCase
	t      *testing.T
	c      *cluster
	socket *websocket.Conn
	keys   sync.Map // the idempotency keys of the work's runs
	runs   atomic.Int64
}

// deploy replaces the app by one whose work has the given trouble, or none.
func (s *shop) deploy(trouble string) {
	if s.socket != nil {
		_ = s.socket.CloseNow()
	}
	synctest.Wait()
	if trouble == "absent app" {
		return
	}
	socket, _, err := websocket.Dial(s.t.Context(), "ws://node"+app.Path, &websocket.DialOptions{
		Subprotocols: []string{app.Subprotocol},
		HTTPHeader:   http.Header{"Authorization": {"Bearer " + appToken}},
		HTTPClient:   s.c.links.client,
	})
	s.must(err)
	socket.SetReadLimit(-1)
	s.socket = socket
	code := `"calls":{"begin":{},"store":{},"work":{}},"alarms":{"work":{}},"tasks":{"work":{}},"streams":{"work":{}},` +
		fmt.Sprintf(`"on_leave":%t,"on_expiry":%t`, s.run == "leave", s.run == "expiry")
	if trouble == "missing code" {
		code = `"calls":{"begin":{},"store":{}}`
	}
	s.must(
		socket.Write(
			s.t.Context(),
			websocket.MessageText,
			fmt.Appendf(nil, `[{"type":"hello","name":"shop","types":{"shop":{%s}}}]`, code),
		),
	)
	go s.serve(socket, trouble)
	synctest.Wait()
}

func (s *shop) serve(socket *websocket.Conn, trouble string) {
	for {
		var messages []struct {
			Type, Kind, Name, Request string
			ID                        uint64
		}
		_, frame, err := socket.Read(s.t.Context())
		if err != nil || json.Unmarshal(frame, &messages) != nil {
			return
		}
		for _, m := range messages {
			run := m.Kind
			switch {
			case m.Type == "task":
				run = "task"
			case m.Type != "run":
				continue
			case m.Kind == "call":
				run = m.Name
			}
			if run == s.run {
				s.runs.Add(1)
				s.keys.Store(m.Request, true)
			}
			if run != s.run || trouble != "timeout" {
				result := fmt.Appendf(nil, `[{"type":"result","id":%d%s}]`, m.ID, s.resultOf(run, m.Request, trouble))
				_ = socket.Write(s.t.Context(), websocket.MessageText, result)
			}
		}
	}
}

func (s *shop) resultOf(run, key, trouble string) string {
	switch {
	case run == s.run && trouble == "exception":
		return `,"error":{"code":"handler_error","message":"a bug"}`
	case run == "begin":
		return s.begins
	case run == "store":
		return fmt.Sprintf(`,"put":{%q:"effect"}`, key)
	case run == s.run && run != "task", run == "task_result":
		return fmt.Sprintf(`,"messages":[{"to":"shop:archive","name":"store","input":%q}]`, strings.Repeat("x", 20<<10))
	}
	return ""
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// begin opens the sessions, and begins the work.
func (s *shop) begin() {
	ctx, secret := s.t.Context(), make([]byte, wire.SecretBytes)
	for id, ttl := range map[string]time.Duration{"shop:archive": 24 * time.Hour, "shop:1": 2 * time.Minute} {
		_, err := s.c.Commit(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
			Session: id, Nonce: []byte(id), SecretHash: wire.HashSecret(secret), DeadlineUs: math.MaxInt64,
			TtlUs: uint64(ttl.Microseconds()), Owner: s.c.node.Owner(),
		}}})
		s.must(err)
	}
	page := newTab(&command{Session: "shop:1", Identity: "ada"}, s.c.Network.NewLink(), s.c.recorder)
	page.ticket = secret
	s.must(page.attach(ctx, s.c.Cluster, false))
	defer page.close()
	_, err := page.member.Call(ctx, "begin", nil)
	s.must(err)
	if s.run == "stream_close" {
		stream, err := page.member.OpenStream(ctx, "work", nil)
		s.must(err)
		s.must(stream.Close(ctx))
	}
}

func (s *shop) want(listed, effects int) {
	s.t.Helper()
	synctest.Wait()
	s.c.Log.View(func(st *state.Reader) {
		kept, got := worker.ListKept(st.Row("shop:1")), strings.Count(st.Row("shop:archive").String(), "effect")
		if len(kept) != listed || got != effects {
			s.t.Logf("the session: %.2000s", st.Row("shop:1").String())
			s.t.Fatalf("the work has taken effect %d times, and the list is %v; want %d and %d", got, kept, effects, listed)
		}
	})
}

func (s *shop) setBudget(bytes uint64) {
	_, err := s.c.Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: bytes}}})
	s.must(err)
}

func TestWorkOutlastsAnHourOfTrouble(t *testing.T) {
	for kind, work := range workCases {
		for _, trouble := range []string{"exception", "timeout", "absent app", "missing code", "full budget"} {
			t.Run(kind+"/"+trouble, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { outlast(&shop{workCase: work, t: t}, trouble) })
			})
		}
	}
}

func outlast(s *shop, trouble string) {
	s.c = newCluster(false)
	defer s.c.close()
	s.c.gate.alarms.Store(math.MaxInt64)
	s.c.gate.tasks.Store(true)
	s.deploy("timeout") // so the first run is under way when the trouble begins
	time.Sleep(time.Minute)
	s.begin()
	for s.countKeys() == 0 {
		time.Sleep(time.Second)
	}
	if trouble == "full budget" {
		s.setBudget(1)
	}
	s.deploy(trouble)
	s.pass(time.Hour)
	s.want(1, 0)
	if n := s.runs.Load(); s.run == "task" && trouble == "full budget" && n != 2 {
		s.t.Errorf("the task has run %d times; want 2, one lost with the app and one whose result is kept", n)
	}

	s.setBudget(1 << 30)
	s.deploy("")
	defer s.deploy("absent app")
	s.pass(6 * time.Minute)
	s.want(0, 1)
	if n := s.countKeys(); n != 1 {
		s.t.Errorf("the runs have had %d idempotency keys", n)
	}
}

// pass lets time pass, and keeps the clock from holding back the node's polls at first.
func (s *shop) pass(d time.Duration) {
	for range 30 {
		s.c.Clock.Hurry(0)
		time.Sleep(time.Second)
	}
	time.Sleep(d)
}

func (s *shop) countKeys() (n int) {
	for range s.keys.Range {
		n++
	}
	return n
}
