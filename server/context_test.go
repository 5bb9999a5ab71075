package server_test

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func errorOf[T any](_ T, err error) error { return err }

func TestNodeHonoursACancelledContext(t *testing.T) {
	t.Parallel()
	node, err := server.Open(rig.Context(t), server.Config{})
	rig.Must(t, err)
	defer node.Close()
	_, _, err = node.OpenSession(rig.Context(t), server.SessionOptions{ID: "s"})
	rig.Must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, listErr := node.ListSessions(ctx, server.ListOptions{})
	access := node.Access()
	for name, err := range map[string]error{
		"Open":           errorOf(server.Open(ctx, server.Config{})),
		"Dial":           errorOf(baton.Dial(ctx, node.ClientConfig())),
		"Call":           errorOf(node.Call(ctx, "s", "method", nil)),
		"Query":          errorOf(node.Query(ctx, "s", "method", nil)),
		"Push":           node.Push(ctx, "s", nil),
		"CloseSession":   node.CloseSession(ctx, "s"),
		"ListSessions":   listErr,
		"Migrate":        errorOf(node.Migrate(ctx, "s", "")),
		"Clients":        errorOf(access.Clients(ctx, admin.ClientFilter{})),
		"Disconnect":     errorOf(access.Disconnect(ctx, admin.DisconnectRequest{Identity: "eve"})),
		"ReplaceSecret":  errorOf(access.ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: "s"})),
		"Revocations":    errorOf(access.Revocations(ctx, admin.RevocationKey{})),
		"LiftRevocation": errorOf(access.LiftRevocation(ctx, admin.RevocationKey{Identity: "eve"})),
		"Reload":         node.Reload(ctx),
		"Leave":          node.Leave(ctx),
		"Shutdown":       node.Shutdown(ctx),
	} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWaitForASilentClusterEndsWithItsContext(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	defer silent.Close()
	addrs, certs := []string{silent.Addr().String()}, t.TempDir()
	rig.Must(t, pki.Init(certs))
	rig.Must(t, pki.Issue(certs, "n1", []string{"127.0.0.1"}))
	operator, err := admin.Dial(t.Context(), admin.Config{Addrs: addrs, PKI: certs})
	rig.Must(t, err)
	defer operator.Close()

	for name, request := range map[string]func(context.Context) error{
		"Status":       func(ctx context.Context) error { return errorOf(operator.Status(ctx)) },
		"SaveSnapshot": func(ctx context.Context) error { return errorOf(operator.SaveSnapshot(ctx, io.Discard)) },
		"Open": func(ctx context.Context) error {
			const free = "127.0.0.1:0"
			return errorOf(server.Open(ctx, server.Config{Name: "n1", Data: t.TempDir(), PKI: certs, UserAddr: free, MgmtAddr: free, Join: addrs}))
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		if err := request(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s after its deadline: %v", name, err)
		}
		cancel()

		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(50*time.Millisecond, cancel)
		if err := request(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("%s after its cancellation: %v", name, err)
		}
	}
}
