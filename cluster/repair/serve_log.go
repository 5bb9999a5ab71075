package repair

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodReadLog asks another node for a batch of consecutive entries of its Raft log, starting at the given index. A
// node uses it to recompute a damaged snapshot (see rebuilder). The entries may be uncommitted.
var methodReadLog = peer.Method[uint64, []raft.Log]{Name: "log.read", ServedBy: peer.NodeOfOwnCell}

// responseEntriesMax is the most log entries in one response to methodReadLog. A response also ends with the entry that
// brings its size to chunkBytes.
const responseEntriesMax = 1024

// readEntries returns consecutive entries of log for one response to methodReadLog, starting at the index in the
// argument from. The result is empty if the log lacks that entry.
func readEntries(log Log, from uint64) (entries []raft.Log, err error) {
	for bytes := 0; bytes < chunkBytes && len(entries) < responseEntriesMax; {
		var entry raft.Log
		err := log.GetStoredLog(from+uint64(len(entries)), &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			break
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
		bytes += len(entry.Data)
	}
	return entries, nil
}

// remoteLog reads the log of the node at addr.
type remoteLog struct {
	ctx   context.Context
	peers *peer.Peers
	addr  string
	// entries caches the last response, so that reading consecutive entries takes one request for each batch.
	entries []raft.Log
}

func (b *remoteLog) read(index uint64, out *raft.Log) (err error) {
	if len(b.entries) == 0 || index < b.entries[0].Index || index-b.entries[0].Index >= uint64(len(b.entries)) {
		call, cancel := context.WithTimeout(b.ctx, transferTimeout)
		defer cancel()
		if b.entries, err = methodReadLog.Call(call, b.peers, b.addr, index); err != nil {
			return err
		}
		if len(b.entries) == 0 || b.entries[0].Index != index {
			return wire.Errorf(wire.Code_RETRY, "it is in the log of neither node")
		}
	}
	*out = b.entries[index-b.entries[0].Index]
	return nil
}
