package redis

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/valkey-io/valkey-go"
)

// Both clients turn on client-side caching when they connect. A user who has logged out must not be
// found in their caches.
func TestCachingClients(t *testing.T) {
	c := startCluster(t)
	for _, addr := range []string{c.nodes[0].redis, c.agent()} {
		r, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		v, err := valkey.NewClient(valkey.ClientOption{InitAddress: []string{addr}})
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		ctx := t.Context()
		for _, want := range []string{"ada", "nobody", "bob"} {
			if err := v.Do(ctx, v.B().Set().Key("session").Value(want).Build()).Error(); err != nil {
				t.Fatal(err)
			}
			if got, err := r.DoCache(ctx, r.B().Get().Key("session").Cache(), time.Hour).ToString(); got != want {
				t.Errorf("rueidis reads %q, %v; want %q", got, err, want)
			}
			if got, err := v.DoCache(ctx, v.B().Get().Key("session").Cache(), time.Hour).ToString(); got != want {
				t.Errorf("valkey-go reads %q, %v; want %q", got, err, want)
			}
		}
	}
}

// redis-cli --stat prints keys, memory, clients, blocked clients, requests and connections. It prints
// a negative number for a field that INFO lacks.
func TestStatistics(t *testing.T) {
	need(t, []string{"redis-cli", "--version"})
	addr := startCluster(t).nodes[0].redis
	dialPlain(t, addr).exchange(times(1, "SET a 1", "SET b 2 EX 100"))
	out, _ := exec.Command("timeout", "2", "redis-cli", "-p", port(addr), "--stat", "-i", "0.01").Output()
	lines := strings.Split(string(out), "\n")
	if len(lines) < 3 || !strings.HasPrefix(lines[2], "2 ") || strings.Contains(lines[2], "-") {
		t.Errorf("redis-cli prints\n%.400s", out)
	}
}
