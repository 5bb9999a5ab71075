package baton_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
)

func TestInternalErrorIsPublicError(t *testing.T) {
	err := fmt.Errorf("open: %w", wire.Errorf(wire.Code_UNAVAILABLE, "no disk: %w", fs.ErrPermission))
	var e *baton.Error
	if !errors.As(err, &e) || e.Code != baton.CodeUnavailable || e.Cause != fs.ErrPermission {
		t.Errorf("errors.As finds %#v", e)
	}
	if !errors.Is(err, baton.ErrUnavailable) || !errors.Is(err, fs.ErrPermission) || errors.Is(err, baton.ErrRevoked) {
		t.Errorf("errors.Is does not match code and cause of %v", err)
	}
}

func TestPublicErrorIsInternalError(t *testing.T) {
	funds := baton.AppError("funds", "")
	err := fmt.Errorf("%w: you have 3", funds)
	if wire.CodeOf(err) != wire.Code_APPLICATION_ERROR || baton.AppCode(err) != "funds" {
		t.Errorf("%v has code %v and application code %q", err, wire.CodeOf(err), baton.AppCode(err))
	}
	if received := wire.AppError("funds", "you have 3"); !errors.Is(received, funds) || errors.Is(received, baton.AppError("other", "")) {
		t.Errorf("errors.Is does not compare the application code of %v", received)
	}
}

func TestDialKeepsTheCause(t *testing.T) {
	_, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{"127.0.0.1:1"}, PKI: t.TempDir()})
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Dial without ca.crt: %v is not fs.ErrNotExist", err)
	}
}

func TestDialRefusesAnAddressWithoutAPort(t *testing.T) {
	_, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{"127.0.0.1"}, TLS: &tls.Config{}})
	if baton.CodeOf(err) != baton.CodeBadRequest || !strings.Contains(err.Error(), "host:port") {
		t.Errorf("Dial: %v", err)
	}
}

func TestDialSaysThatUDPMayBeBlocked(t *testing.T) {
	firewall, err := net.ListenPacket("udp", "127.0.0.1:0") // it drops every packet
	if err != nil {
		t.Fatal(err)
	}
	defer firewall.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = baton.Dial(ctx, baton.ClientConfig{Addrs: []string{firewall.LocalAddr().String()}, TLS: &tls.Config{}})
	if !errors.Is(err, baton.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "blocks UDP") {
		t.Errorf("Dial: %v", err)
	}
}
