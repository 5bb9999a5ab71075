package repair

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// methodReadLog returns some entries of a node's log, from an index on, for a rebuilder. They may be uncommitted.
var methodReadLog = peer.Method[uint64, []raft.Log]{Name: "log.read", ServedBy: peer.NodeOfOwnCell}

// responseEntriesMax bounds the entries in one response. Their size is bounded by chunkBytes and one entry.
const responseEntriesMax = 1024

// readEntries serves methodReadLog.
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
	ctx     context.Context
	peers   *peer.Peers
	addr    string
	entries []raft.Log // of the last response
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
