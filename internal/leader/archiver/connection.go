package archiver

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
)

// requestTimeout bounds each request to the target, except the upload of a base.
const requestTimeout = time.Minute

// connection is the access of one task to the policy's target, and records that task's failures.
type connection struct {
	cfg *Config
	// consequence is logged with the first of several failures.
	consequence string
	failures    atomic.Uint64

	mu       sync.Mutex
	opened   *wire.BackupPolicy // to which target and guard belong
	target   backup.Target
	guard    env.HangGuard
	failed   *wire.BackupPolicy // to which lastFail belongs
	lastFail string
}

func newConnection(cfg *Config, consequence string) *connection {
	return &connection{cfg: cfg, consequence: consequence}
}

// open returns the target of a policy. Another target gets another guard, so that a change of the policy ends a hang.
func (c *connection) open(p *wire.BackupPolicy) (backup.Target, env.HangGuard, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.target == nil || !c.opened.HasSameTarget(p) {
		target, err := c.cfg.OpenTarget(p.GetTarget(), p.GetEndpoint())
		if err != nil {
			return nil, nil, err
		}
		c.opened, c.target, c.guard = p, target, env.NewHangGuard()
	}
	return c.target, c.guard, nil
}

// run runs request, but returns when ctx ends. After an error, request may still be running.
func (c *connection) run(ctx context.Context, p *wire.BackupPolicy, request func(context.Context, backup.Target) error) error {
	target, guard, err := c.open(p)
	if err != nil {
		return err
	}
	hangs, err := guard.Run(ctx, func() error { return request(ctx, target) })
	if hangs {
		return fmt.Errorf("no response from %v: %w", target, context.Cause(ctx))
	}
	return err
}

// call is run with requestTimeout.
func (c *connection) call(ctx context.Context, p *wire.BackupPolicy, request func(context.Context, backup.Target) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return c.run(ctx, p, request)
}

// put stores a file. In a directory it leaves the reserve of the node's disk free.
func (c *connection) put(ctx context.Context, t backup.Target, name string, content io.Reader) error {
	if dir, ok := t.(backup.Folder); ok {
		content = io.TeeReader(content, c.cfg.KeepReserve(io.Discard, string(dir)))
	}
	if err := t.Put(ctx, name, content); err != nil {
		return fmt.Errorf("cannot write to %v: %w", t, err)
	}
	return nil
}

// report records the outcome of an attempt under a policy, unless ctx has ended.
func (c *connection) report(ctx context.Context, p *wire.BackupPolicy, err error) {
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		c.clearProblem()
		return
	}
	c.failures.Add(1)
	if c.problem(p) == "" {
		c.cfg.Logger.Error(c.consequence, "err", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed, c.lastFail = p, err.Error()
}

func (c *connection) clearProblem() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastFail = ""
}

// problem returns why the last attempt has failed, if that was for the target of p.
func (c *connection) problem(p *wire.BackupPolicy) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.failed.HasSameTarget(p) {
		return ""
	}
	return c.lastFail
}
