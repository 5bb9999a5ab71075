package transport

import (
	"bytes"
	"crypto/rand"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// Raft stores a vote under the address in the request. It grants a later request of the same term with that address as a
// repeat, without comparing logs. But addresses move between servers. So a request carries the name of its candidacy in
// place of the address:
//
//	id:<server id>/<term>/<last log term>/<last log index>/<token of the process>
//
// So only a request whose log has been compared counts as a repeat. The token tells a server from an older copy of itself
// that stands in the same term again. The term protects voters of release 0.7, which store term and candidate apart, and
// may crash in between (hashicorp/raft#661). A vote that such a voter has stored under an address matches no name.

// candidateNamer names the candidacy in outbound vote requests.
type candidateNamer struct {
	raftNetwork
	token string
}

func newCandidateNamer(t raftNetwork) candidateNamer { return candidateNamer{t, rand.Text()} }

func (t candidateNamer) RequestVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	named := *req // raft sends one request to all voters at once
	nameCandidacy(&named, t.token)
	return t.raftNetwork.RequestVote(to, addr, &named, resp)
}

// nameCandidacy replaces the address in req, unless its sender has done so. A server of release 0.7 has not.
func nameCandidacy(req *raft.RequestVoteRequest, token string) {
	if isName(req.Addr) {
		return
	}
	req.Addr = fmt.Appendf(nil, "%s/%d/%d/%d/%s", Address(raft.ServerID(req.ID)), req.Term, req.LastLogTerm, req.LastLogIndex, token)
	// Without this flag, a voter that knows a leader denies all requests but those with the leader's address, so a leader
	// that has stepped down could not stand again. The pre-vote has made that check already, and a denial would not save the
	// leader, because the candidate has the higher term by now.
	req.LeadershipTransfer = true
}

func isName(candidate []byte) bool { return bytes.HasPrefix(candidate, []byte(byID)) }

// NameOwnVotes wraps raft's stable store, so that a server's vote for itself is stored under its id. That is the only vote
// which does not pass through the transport.
func NameOwnVotes(store raft.StableStore, self raft.ServerID) raft.StableStore {
	return ownVoteNamer{store, self}
}

type ownVoteNamer struct {
	raft.StableStore
	self raft.ServerID
}

func (s ownVoteNamer) Set(key, value []byte) error {
	if string(key) == raftlog.CandidateKey && !isName(value) {
		value = []byte(Address(s.self))
	}
	return s.StableStore.Set(key, value)
}
