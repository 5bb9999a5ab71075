package move

import (
	"context"
	"io"
	"log/slog"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// Config holds the dependencies of a Source and a Target. All fields but SourceCells are required.
type Config struct {
	Actors Actors
	Live   LiveStates
	// SuspendRoom stops the ticks and signal handlers that an app runs beside a session's actor, and commits the app's
	// memory. They continue when the caller calls resume. After an error they keep running.
	SuspendRoom func(ctx context.Context, session string) (resume func(), err error)

	// Self returns the worker's id and its current incarnation.
	Self      func() *wire.Owner
	ClusterID func() []byte
	// Available reports whether the worker runs, and the log answers its proposals.
	Available func() bool

	// View reads the local replica. Changed returns a channel that is closed when the replica advances, or when Seals
	// has a new key.
	View    func(func(*state.Reader))
	Changed func() <-chan struct{}
	// Propose submits commands and does not block. The callback is called once, on another goroutine, and must not block.
	Propose func(cmds []*wire.Command, done func([]*wire.Result, error))
	// ProposeAndWait submits commands, and waits for their results until ctx ends.
	ProposeAndWait func(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// NextNumber returns a rising number, by which the store recognizes late copies of MoveIdle and Sleep commands.
	NextNumber func() uint64

	// Transfer calls Target.Transfer at the node with the given address.
	Transfer func(ctx context.Context, addr string, req *wire.TransferReq) (*wire.TransferResp, error)
	// SourceCells is required if sessions arrive from other cells.
	SourceCells SourceCells
	Seals       Seals

	Clock  env.Clock
	Rand   io.Reader
	Logger *slog.Logger
	// Spawn runs a function on a new goroutine. The worker waits for these goroutines when it stops.
	Spawn func(func())
}

// LiveStates calls the application's hooks for live state at the source. live.Table implements it, and documents the
// methods.
type LiveStates interface {
	MustMove(session string, epoch uint64) bool
	Freeze(m *wire.Migration) (live.State, error)
	Unfreeze(m *wire.Migration, state live.State)
}

// Seals gives access to the cluster's keys that encrypt (seal) the live state of a moving session.
type Seals interface {
	// Newest returns the key that encrypts new snapshots.
	Newest() migrate.SealKey
	// SealKeyOf returns the key with the given generation number, to decrypt a snapshot. It reports false if this node
	// lacks that key.
	SealKeyOf(generation uint64) (migrate.SealKey, bool)
}

// isSelf reports whether an owner is this worker in its current incarnation.
func (c *Config) isSelf(owner *wire.Owner) bool {
	self := c.Self()
	return owner.GetWorker() == self.GetWorker() && owner.GetIncarnation() == self.GetIncarnation()
}
