package server

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// Run opens a node and serves until ctx ends, or the process receives SIGINT or
// SIGTERM; then it calls [Node.Shutdown], which moves the node's sessions to
// other nodes. A second signal ends the process at once. SIGHUP calls [Node.Reload].
// If the node stops by itself, Run returns [Node.Err]. If it cannot start, Run
// returns the error of [Open].
func Run(ctx context.Context, cfg Config) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	node, err := Open(ctx, cfg)
	if err != nil {
		return err
	}
	for {
		select {
		case <-hangups:
			_ = node.Reload(ctx) // it logs its errors
		case <-ctx.Done():
			stop() // from here on a signal ends the process
			return node.Shutdown(context.Background())
		case <-node.Done():
			_ = node.Close()
			return node.Err()
		}
	}
}
