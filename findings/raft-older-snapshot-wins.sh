#!/bin/bash
# hashicorp/raft 1.8.0: a follower writes a snapshot of its own, slowly. Meanwhile it falls behind, and
# installs a newer snapshot of the leader. Then its own snapshot ends. Which is its newest?
#
# A simulation met this, and the source explained it. The guess before the first run of this script: the
# older one, so last_snapshot_index and LastIndex go back below the applied index.
# Seen: both go back from 23 to 13, while the applied index stays 23.
#
# Needs go from 1.25 on PATH. Fails if the follower's last index does not go back.
set -e
command -v go >/dev/null || { echo "skipped: go is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'G'
package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hashicorp/raft"
)

// machine has no state. Its snapshots end when slow is closed.
type machine struct{ began, slow chan struct{} }

func (machine) Apply(*raft.Log) any                   { return nil }
func (machine) Restore(r io.ReadCloser) error         { return r.Close() }
func (m machine) Snapshot() (raft.FSMSnapshot, error) { return m, nil }
func (machine) Release()                              {}

func (m machine) Persist(sink raft.SnapshotSink) error {
	if m.slow != nil {
		close(m.began)
		<-m.slow
	}
	return sink.Close()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func await(ok func() bool) {
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			panic("timed out")
		}
	}
}

func start(id string, m machine) (*raft.Raft, *raft.InmemTransport) {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput, config.TrailingLogs = raft.ServerID(id), io.Discard, 1
	snapshots, err := raft.NewFileSnapshotStore(id, 2, io.Discard)
	must(err)
	store := raft.NewInmemStore()
	_, transport := raft.NewInmemTransport(raft.ServerAddress(id))
	r, err := raft.NewRaft(config, m, store, store, snapshots, transport)
	must(err)
	return r, transport
}

func main() {
	slow := machine{make(chan struct{}), make(chan struct{})}
	leader, leaderNet := start("leader", machine{})
	follower, followerNet := start("follower", slow)
	leaderNet.Connect("follower", followerNet)
	must(leader.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "leader", Address: "leader"}}}).Error())
	await(func() bool { return leader.State() == raft.Leader })
	must(leader.AddNonvoter("follower", "follower", 0, 0).Error())
	write := func() {
		for range 10 {
			must(leader.Apply(nil, 0).Error())
		}
	}
	write()
	await(func() bool { return follower.AppliedIndex() == leader.LastIndex() })
	own := follower.Snapshot()
	<-slow.began

	leaderNet.Disconnect("follower")
	write()
	must(leader.Snapshot().Error())
	leaderNet.Connect("follower", followerNet)
	await(func() bool { return follower.LastIndex() == leader.LastIndex() })
	report := func(when string) {
		fmt.Printf("%s: applied %d, last index %d, last snapshot %s\n", when, follower.AppliedIndex(), follower.LastIndex(), follower.Stats()["last_snapshot_index"])
	}
	report("after the leader's snapshot")
	leaderNet.Disconnect("follower")
	close(slow.slow)
	must(own.Error())
	report("after its own snapshot")
	if follower.LastIndex() >= follower.AppliedIndex() {
		os.Exit(1)
	}
}
G
go mod init finding 2>/dev/null
go get github.com/hashicorp/raft@v1.8.0 2>/dev/null
go mod tidy 2>/dev/null
go run .
