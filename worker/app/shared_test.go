package app

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

// connectMirror connects an app whose query "get" replies with the whole frame of its run, after it has called before.
func (p *testPool) connectMirror(shared bool, before func(*websocket.Conn)) {
	ctx, ws := p.t.Context(), p.dial()
	const hello = `[{"type":"hello","types":{"cart":{"queries":{"get":{"shared":%t}}}}}]`
	rig.Must(p.t, ws.Write(ctx, websocket.MessageText, fmt.Appendf(nil, hello, shared)))
	go func() {
		defer ws.CloseNow()
		for {
			var messages []request
			_, frame, err := ws.Read(ctx)
			if err != nil || json.Unmarshal(frame, &messages) != nil {
				return
			}
			for _, m := range messages {
				if m.Type == "run" {
					before(ws)
					_ = ws.Write(ctx, websocket.MessageText, fmt.Appendf(nil, `[{"type":"result","id":%d,"reply":%s}]`, m.ID, frame))
				}
			}
		}
	}()
	synctest.Wait()
}

// P7: a run is lost with its app, and goes to an app that declares the opposite.
func TestOnlyARunWithoutCallerIsShared(t *testing.T) {
	for _, shared := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			p := newTestPool(t)
			lose := make(chan struct{})
			p.connectMirror(!shared, func(ws *websocket.Conn) {
				<-lose
				_ = ws.CloseNow()
			})
			r := handlertest.Request()
			r.Fence.Session, r.Fence.Identity = "cart:1", "Ada"
			r.Claims, r.Tab = []byte(`{"role":"boss"}`), wire.Tab{ID: "her-tab", Identity: "Ada"}
			view := handler.NewView(
				&handler.Guard{Application: Router{Application: noHooks{}, Pool: p.Pool}},
				new(handlertest.Session),
				1,
				r,
			)
			var seen []byte
			done := make(chan error)
			go func() {
				var err error
				seen, err = (&run{pool: p.Pool, view: &view, req: &request{Kind: kindQuery, Name: "get"}}).execute()
				done <- err
			}()
			synctest.Wait()
			p.connectMirror(shared, func(*websocket.Conn) {})
			close(lose)
			rig.Must(t, <-done)
			for _, detail := range []string{"Ada", "boss", "her-tab", r.Fence.IdempotencyKey()} {
				if view.IsShared != shared || bytes.Contains(seen, []byte(detail)) == shared {
					t.Errorf(
						"%s: the app declares shared=%t, the reply has shared=%t, and the app got %s",
						detail,
						shared,
						view.IsShared,
						seen,
					)
				}
			}
		})
	}
}
