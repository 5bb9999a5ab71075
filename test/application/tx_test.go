package application

import (
	"cmp"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
	"github.com/baton-cluster/baton/worker/muxparts"
)

// A Mux's handlers, hooks and middleware need no worker and no log.
func TestMuxRunsOnTablesInMemory(t *testing.T) {
	mux := handlers.NewMux()
	mux.Handle("order", func(tx *handlers.Tx, item []byte) ([]byte, error) {
		return []byte("ordered"), cmp.Or(tx.Put("item", item), tx.SetAlarm("ship", time.Now().Add(time.Hour), item))
	})
	mux.Handle("crash", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		tx.Delete("item")
		panic("on purpose")
	})
	mux.OnAlarm(func(tx *handlers.Tx, _ string, item []byte) error { return cmp.Or(tx.Push(item), tx.Destroy()) })
	guard := &handler.Guard{Application: muxparts.Of(mux, slog.Default()).App, Log: slog.New(slog.DiscardHandler)}
	var s handlertest.Session

	w, err := s.Invoke(guard, handler.Call{Method: "order", Payload: []byte("tea")})
	alarm := s.Timer(&wire.TimerID{Name: "ship"})
	if err != nil || string(w.GetReply().GetPayload()) != "ordered" || alarm == nil {
		t.Fatalf("order: %v, %v", w, err)
	}
	_, err = s.Invoke(guard, handler.Call{Method: "crash"})
	if item, _ := s.Get("item"); wire.CodeOf(err) != wire.Code_HANDLER_PANIC || string(item) != "tea" {
		t.Errorf("crash: %v, and the item is %q", err, item)
	}
	w, err = s.Invoke(guard, handler.Call{Origin: handler.FromAlarm, Method: "ship", Payload: alarm.GetPayload(), Timer: alarm.GetId()})
	if err != nil || !w.GetClose() || fmt.Sprintf("%s", w.GetPushes()) != "[tea]" {
		t.Errorf("alarm: %v, %v", w, err)
	}
}
