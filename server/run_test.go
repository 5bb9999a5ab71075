package server_test

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"sync"
	"syscall"
	"testing"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
)

// runLog tells a test that a node has begun to start, and that it has reloaded its certificates.
type runLog struct {
	once              sync.Once
	started, reloaded chan struct{}
}

func (l *runLog) Write(line []byte) (int, error) {
	l.once.Do(func() { close(l.started) })
	if bytes.Contains(line, []byte("reloaded certificates and keys")) {
		l.reloaded <- struct{}{}
	}
	return len(line), nil
}

// The test is not parallel, because it sends signals to its process. Both runs use one directory, so the first must
// have released it.
func TestRunServesUntilItIsStopped(t *testing.T) {
	data := t.TempDir()
	send := func(signal syscall.Signal) {
		if err := syscall.Kill(os.Getpid(), signal); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, stop := range []func(){func() { send(syscall.SIGTERM) }, cancel} {
		log := &runLog{started: make(chan struct{}), reloaded: make(chan struct{}, 1)}
		cfg := server.Config{
			Mux:  handlers.KV(),
			Data: data,
			Log:  slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		}
		returned := make(chan error, 1)
		go func() { returned <- server.Run(ctx, cfg) }()
		await := func(event <-chan struct{}) {
			select {
			case <-event:
			case err := <-returned:
				t.Fatalf("Run returned early: %v", err)
			}
		}
		await(log.started)
		send(syscall.SIGHUP)
		await(log.reloaded)
		stop()
		if err := <-returned; err != nil {
			t.Fatal(err)
		}
	}
}

func TestRunReturnsTheErrorOfOpen(t *testing.T) {
	if err := server.Run(t.Context(), server.Config{Name: "ca"}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("got %v, want bad_request", err)
	}
}
