package archiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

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
	if c.target == nil || !c.opened.HasSameAccess(p) {
		target, err := c.cfg.OpenTarget(p)
		if err != nil {
			return nil, nil, err
		}
		c.opened, c.target, c.guard = p, target, env.NewHangGuard()
	}
	return c.target, c.guard, nil
}

// call runs request for as long as it makes progress. It returns when ctx ends, or when the target has been silent for
// transfer.Patience. After an error, request may still be running.
func (c *connection) call(ctx context.Context, p *wire.BackupPolicy, request func(context.Context, backup.Target) error) error {
	target, guard, err := c.open(p)
	if err != nil {
		return err
	}
	err = transfer.Run(ctx, guard, func(ctx context.Context) error { return request(ctx, target) })
	if errors.Is(err, transfer.ErrStalled) {
		return fmt.Errorf("%v: %w", target, err)
	}
	return err
}

// put stores a file. In a directory it leaves the reserve of the node's disk free.
func (c *connection) put(ctx context.Context, t backup.Target, name string, content io.Reader) error {
	if dir, ok := t.(backup.Folder); ok {
		content = io.TeeReader(content, c.cfg.KeepReserve(io.Discard, string(dir)))
	}
	if err := t.Put(ctx, name, io.TeeReader(content, transfer.ProgressWriter(ctx))); err != nil {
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
