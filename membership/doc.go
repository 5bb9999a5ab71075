// Package membership, which is not a stable API, uses gossip to track which
// nodes seem alive. It runs hashicorp's memberlist (SWIM) over the management
// port: packets on the UDP socket of that number, encrypted with a cluster key,
// and streams over the port's TLS.
//
// Its results are only hints, because a starved processor makes live nodes look
// dead. It does not decide who owns a session or who votes. Nor does it depend
// on Raft: the caller supplies the addresses to rejoin after a partition.
//
// Facts about memberlist 0.7 that shaped this package:
//   - memberlist stops dialling a dead node after a while: hence the rejoin
//     loop over the addresses of SetPeers.
//   - Delegates run under memberlist's lock, so they only record events.
//     OnChange runs on a goroutine of this package, coalesced.
//   - Node.State is never set (a field of the same name shadows it), and an
//     event does not show whether a node left or died: a leaving node sets a
//     flag in its meta.
//   - A failed packet write that is not a *net.OpError ends a probe without
//     suspicion: the transport reports every packet as sent.
//   - The address of a known node is replaced only when the node is dead and
//     DeadNodeReclaimTime is set.
//   - Meta over 512 bytes and Leave after Shutdown panic; both are guarded.
//   - Shutdown does not wait for memberlist's own goroutines. They end within a
//     probe interval, because their connections are closed.
package membership
