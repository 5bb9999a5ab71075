package cluster

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
)

// ScanUnapplied calls visit for each command that was in the log when this process started, and that the replica has
// not applied yet. The former process may have applied those commands, but Raft applies them again only when a leader
// reports them as committed. A restarted node without a leader can thus still find, for example, a credential that it
// knew before. Some of the commands may never be committed.
func (c *Cluster) ScanUnapplied(visit func(*wire.Command)) error {
	for index := (machine{c.fsm}).Index() + 1; index <= c.log.LastIndexAtOpen(); index++ {
		var stored raft.Log
		err := c.log.GetLog(index, &stored)
		if errors.Is(err, raft.ErrLogNotFound) { // a snapshot or a leader has replaced the entry meanwhile
			continue
		}
		if err != nil {
			return err
		}
		if stored.Type != raft.LogCommand || len(stored.Data) == 0 {
			continue
		}
		entry, err := fsm.DecodeEntry(stored.Data)
		if err != nil {
			return err
		}
		for _, cmd := range entry.GetCommands() {
			visit(cmd)
		}
	}
	return nil
}
