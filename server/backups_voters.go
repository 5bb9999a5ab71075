package server

import (
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/backup/archiver"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// callProbeBackup asks a node whether it can write to the target of the backups.
var callProbeBackup = peer.Method[struct{}, struct{}]{Name: "probe-backup", ServedBy: peer.NodeOfOwnCell}

// backupVoters implements archiver.Voters.
type backupVoters struct {
	*cluster.Cluster
	peers *peer.Peers
}

func (b backupVoters) Others() (ids []string) {
	leader, _ := b.Leader()
	for _, s := range b.Servers() {
		if s.Voter && s.ID != leader {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func (b backupVoters) Probe(ctx context.Context, id string) error {
	servers := b.Servers()
	i := slices.IndexFunc(servers, func(s cluster.Server) bool { return s.ID == id })
	if i < 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "server %s has left", id)
	}
	ctx, cancel := context.WithTimeout(ctx, archiver.ProbeTimeout+time.Second)
	defer cancel()
	_, err := callProbeBackup.CallNode(ctx, b.peers, servers[i].ID, servers[i].Addr, struct{}{})
	return err
}
