package streams

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// app has the stream methods "wait", which returns when its context ends, "stuck" and "panic".
type app struct {
	handler.Application
	causes  chan wire.Code // of the contexts of "wait"
	release chan struct{}  // lets "stuck" return
}

func (app) Method(name string) handler.Method {
	if name == "unknown" {
		return handler.Method{}
	}
	return handler.Method{Kind: handler.MethodStream}
}

func (a app) ServeStream(st handler.Stream, method string) error {
	switch method {
	case "panic":
		panic("on purpose")
	case "stuck":
		<-a.release
		return nil
	}
	<-st.Context().Done()
	a.causes <- wire.CodeOf(context.Cause(st.Context()))
	return nil
}

// link is a client that sends nothing, and has hung up when it is served.
type link struct{ last atomic.Int32 } // the code that has ended the stream

func (*link) Recv() (*wire.ClientFrame, error) { return nil, io.EOF }
func (l *link) Bye(code wire.Code, _ string)   { l.last.Store(int32(code)) }

func (l *link) Send(f *wire.ServerFrame) error {
	l.last.Store(int32(f.GetStreamData().GetCode()))
	return nil
}

// inTable runs a test with a table, in virtual time.
func inTable(t *testing.T, test func(*testing.T, *Table, app)) {
	synctest.Test(t, func(t *testing.T) {
		log := memlog.New(memlog.Config{})
		defer log.Close()
		a := app{causes: make(chan wire.Code, 8), release: make(chan struct{})}
		table := New(t.Context(), Config{
			App: &handler.Guard{Application: a, Log: slog.New(slog.DiscardHandler)}, View: log.View, Clock: env.OSClock{},
			Incarnation: func() uint64 { return 1 }, Spawn: func(f func()) { go f() },
		})
		defer close(a.release)
		defer table.EndAllStreams(wire.Code_SHUTTING_DOWN, "")
		test(t, table, a)
	})
}

// open connects stream 1 of the session "s", which was born in epoch 2.
func (t *Table) open(l Link, method string, epoch uint64) (*Stream, error) {
	return t.Connect(
		l,
		&wire.StreamReq{Session: "s", Instance: []byte("c"), Stream: 1, Born: 2, Method: method},
		Attachment{Epoch: epoch, First: 1 << 40, Since: epoch},
	)
}

func wantCode(t *testing.T, what string, err error, want wire.Code) {
	t.Helper()
	if wire.CodeOf(err) != want {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func TestRefusedStreamLeavesNothing(t *testing.T) {
	inTable(t, func(t *testing.T, table *Table, _ app) {
		_, err := table.open(&link{}, "unknown", 2)
		wantCode(t, "an unknown method", err, wire.Code_UNKNOWN_METHOD)
		_, err = table.open(&link{}, "wait", 3)
		wantCode(t, "a stream that may have started at a crashed owner", err, wire.Code_STREAM_LOST)
		table.running.Add(streamsMax)
		_, err = table.open(&link{}, "wait", 2)
		wantCode(t, "a full node", err, wire.Code_TOO_MANY)
		if table.HasSession("s") {
			t.Error("the table has the session")
		}
	})
}

func TestPanicEndsTheStream(t *testing.T) {
	inTable(t, func(t *testing.T, table *Table, _ app) {
		l := &link{}
		_, err := table.open(l, "panic", 2)
		synctest.Wait()
		if err != nil || wire.Code(l.last.Load()) != wire.Code_HANDLER_PANIC || table.Running() != 0 {
			t.Errorf("%v; the client got %v", err, wire.Code(l.last.Load()))
		}
	})
}

// The stream of a client that stays away is lost, and does not start again.
func TestAbsentClientLosesTheStream(t *testing.T) {
	inTable(t, func(t *testing.T, table *Table, a app) {
		l := &link{}
		st, err := table.open(l, "wait", 2)
		if err != nil {
			t.Fatal(err)
		}
		st.Serve(l)
		if cause := <-a.causes; cause != wire.Code_STREAM_LOST {
			t.Errorf("the handler ended with %v", cause)
		}
		_, err = table.open(l, "wait", 2)
		wantCode(t, "the same stream again", err, wire.Code_STREAM_LOST)
	})
}

func TestStuckHandlerAbortsTheMove(t *testing.T) {
	inTable(t, func(t *testing.T, table *Table, _ app) {
		_, err := table.open(&link{}, "stuck", 2)
		wantCode(t, "open", err, wire.Code_OK)
		wantCode(t, "the move", table.StopHandlers(&wire.Migration{Id: 7, Session: "s", SourceEpoch: 2}), wire.Code_OVERLOADED)
		_, err = table.open(&link{}, "stuck", 2)
		wantCode(t, "a reconnect after the move", err, wire.Code_OK)
	})
}
