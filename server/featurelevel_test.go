package server

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
)

// logLines passes on the lines of a log.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default: // nothing waits for so many
	}
	return len(line), nil
}

// TestLevelWaitsForADeadServer: a server that never comes back keeps the cluster from using
// new features. The log names it.
func TestLevelWaitsForADeadServer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	keys, lines := filepath.Join(dir, "pki"), make(logLines, 64)
	fatal(t, pki.Init(keys))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	open := func(name string, edit func(*Config)) *Node {
		fatal(t, pki.Issue(keys, name, []string{"127.0.0.1"}))
		cfg := Config{
			Name: name, Data: filepath.Join(dir, name), PKI: keys, UserAddr: "127.0.0.1:0", MgmtAddr: "127.0.0.1:0",
			Profile: "local", Authorize: Anyone,
		}
		edit(&cfg)
		n, err := Open(ctx, cfg)
		fatal(t, err)
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	n := open("n1", func(cfg *Config) {
		cfg.Expect, cfg.Log = 1, slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	dead := open("n2", func(cfg *Config) { cfg.Join, cfg.NonVoter = []string{n.MgmtAddr()}, true })
	_ = dead.Close()

	upgrade, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		levelRaiser{n.cluster, n.roster, n.cfg.Clock, n.cfg.Log}.raiseLevel(upgrade, wire.FeatureLevel+1, 0)
	}()
	defer func() { stop(); <-ended }()
	for {
		select {
		case line := <-lines:
			if strings.Contains(line, "newer features stay off") {
				if !strings.Contains(line, "n2 does not answer") {
					t.Error(line)
				}
				return
			}
		case <-ctx.Done():
			t.Fatal("nothing says what the upgrade waits for")
		}
	}
}
