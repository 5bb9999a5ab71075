package recovery

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"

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
