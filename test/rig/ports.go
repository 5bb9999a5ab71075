package rig

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
)

var givenAddrs sync.Map

// FindAddr returns a loopback address whose port is free for TCP and UDP. It returns no address twice.
// The port is below those that the kernel assigns, so that no outgoing connection takes it while its node is down.
func FindAddr() (string, error) {
	const low, high, tries = 10_000, 32_000, 100
	for range tries {
		addr := fmt.Sprintf("127.0.0.1:%d", low+rand.IntN(high-low))
		if _, given := givenAddrs.LoadOrStore(addr, true); !given && isFree(addr) {
			return addr, nil
		}
	}
	return "", errors.New("found no free port on 127.0.0.1")
}

// FreeAddr is [FindAddr], and ends the test if that fails.
func FreeAddr(t testing.TB) string {
	t.Helper()
	addr, err := FindAddr()
	Must(t, err)
	return addr
}

func isFree(addr string) bool {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer listener.Close()
	conn, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	return conn.Close() == nil
}
