package recovery

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// A script starts the first node, and at once runs `baton status --wait-healthy`.
func TestFoundingWaitRefusesNoCallerForGood(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, err := tls.Dial("tcp", listener.Addr().String(), &tls.Config{NextProtos: []string{"other"}})
		if op := (*net.OpError)(nil); err == nil || errors.As(err, &op) && op.Op == "remote error" {
			t.Errorf("the caller gets %v", err)
		}
	}()
	if host := awaitCaller(ctx, listener, []string{rpcnet.ALPNRaft}); host != "" {
		t.Errorf("the caller from %s counts as a node", host)
	}
}

func TestNoFoundingBesideBackups(t *testing.T) {
	target := backup.Folder(t.TempDir())
	cfg := FoundingConfig{Data: t.TempDir(), MgmtAddr: "127.0.0.1:0", Backups: target}
	wantCode(t, CheckFounding(t.Context(), cfg, nil), wire.Code_OK)
	const base = "baton-chain.abababababababababababababababab.first.0.base.000000000017.20000101T000001.770Z.0000000000000000.snap"
	wantCode(t, target.Put(t.Context(), base, strings.NewReader("data")), wire.Code_OK)
	wantCode(t, CheckFounding(t.Context(), cfg, nil), wire.Code_WRONG_CLUSTER)
	cfg.Join = []string{"n2:7401"}
	wantCode(t, CheckFounding(t.Context(), cfg, nil), wire.Code_OK)
}

func TestFoundingWaitNoticesANode(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	wantCode(t, err, wire.Code_OK)
	go func() {
		_, _ = tls.Dial("tcp", listener.Addr().String(), &tls.Config{NextProtos: []string{rpcnet.ALPNRaft}})
	}()
	if host := awaitCaller(t.Context(), listener, []string{rpcnet.ALPNRaft}); host != "127.0.0.1" {
		t.Errorf("the caller is %q", host)
	}
}
