package raftlog

import "github.com/hashicorp/raft"

// UndoPartialBootstrap resets the term of a server that has crashed between the two writes of raft.BootstrapCluster, which
// stores term 1 and then the first entry. Raft would refuse to bootstrap again. All other terms come from elections, and
// begin at 2. Call it only for a server that has never been a member, and has no snapshot.
func UndoPartialBootstrap(logs raft.LogStore, stable raft.StableStore) error {
	last, err := logs.LastIndex()
	if term, _ := stable.GetUint64([]byte(TermKey)); err != nil || term != 1 || last > 0 {
		return err
	}
	return stable.SetUint64([]byte(TermKey), 0)
}

// RestoreTerm raises the stored term to that of the last vote, the log's last entry and the newest snapshot. A node of
// release 0.7 could overwrite its term with a lower one, and would then vote or follow in a term that it had left.
func RestoreTerm(logs raft.LogStore, stable raft.StableStore, snapshot Position) error {
	var last raft.Log
	index, err := logs.LastIndex()
	if err == nil && index > 0 {
		err = logs.GetLog(index, &last)
	}
	if err != nil {
		return err
	}
	stored, _ := stable.GetUint64([]byte(TermKey)) // 0 without a value
	voted, _ := stable.GetUint64([]byte(VoteTermKey))
	if term := max(voted, last.Term, snapshot.Term); term > stored {
		return stable.SetUint64([]byte(TermKey), term)
	}
	return nil
}
