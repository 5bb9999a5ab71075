package cli

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestInitBesideALivingCluster: the first machine has lost its data directory, and starts with --init again.
func TestInitBesideALivingCluster(t *testing.T) {
	t.Parallel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr, backups := free.Addr().String(), t.TempDir()
	_ = free.Close()
	const name = "baton-chain.c0ffee00000000000000000000000000.first.0.base.000000000017.20000101T000001.770Z.0000000000000000.snap"
	if err := os.WriteFile(filepath.Join(backups, name), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused := func(want string, flags ...string) {
		t.Helper()
		data := filepath.Join(t.TempDir(), "n1")
		// A start that passes the check creates certificates, and then fails at the address for clients, which is not this machine's.
		r := runBaton(
			nil,
			"",
			append(
				[]string{"start", "--init", "--name", "n1", "--data", data, "--user-addr", "192.0.2.1:0", "--mgmt-addr", addr},
				flags...)...)
		if r.code != exitRefused || !strings.Contains(r.stderr, want) || !strings.Contains(r.stderr, "token create --role join") ||
			isDir(data) {
			t.Errorf("%+v", r)
		}
	}
	refused("has backups of cluster c0ffee", "--set", "backup-encrypt-to=none", "--set", "backup-to="+backups)

	done := make(chan struct{})
	defer close(done)
	go func() { // the leader keeps calling its former follower
		for tick := time.Tick(10 * time.Millisecond); ; {
			select {
			case <-tick:
				_, _ = tls.Dial("tcp", addr, &tls.Config{NextProtos: []string{"baton-raft/1"}}) // no handshake succeeds
			case <-done:
				return
			}
		}
	}()
	refused("calls this address from 127.0.0.1")
}
