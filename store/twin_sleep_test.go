package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func (w *twin) sleep(c *wire.Sleep) *wire.Result {
	if !w.valid(c.Owner) {
		return code(wire.Code_STALE_INCARNATION)
	}
	worker := w.workers[c.Owner.Worker]
	if c.Number <= worker.IdleBatch {
		return &wire.Result{Duplicate: true}
	}
	worker.IdleBatch = c.Number
	needsOwner := func(t *wire.Timer) bool { return t.Attempt != nil || t.DueUs <= w.cluster.TimeUs+second }
	for _, id := range c.Sessions {
		r := w.sessions[id]
		if proto.Equal(r.GetOwner(), c.Owner) && r.Change <= c.IdleSince && len(r.Attachments)+len(r.Members)+len(w.inbox(id)) == 0 &&
			r.Migration == 0 && !r.Closing && !slices.ContainsFunc(r.Timers, needsOwner) {
			r.Owner = &wire.Owner{}
		}
	}
	return code(wire.Code_OK)
}

// lacksSpace reports whether n more bytes exceed the disk budget.
func (w *twin) lacksSpace(n uint64) bool { return w.cluster.BytesUsed+n > w.cluster.DiskBudget }
