package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// fill gives an empty store n sessions, each with one attached client and 16 values of 64 bytes.
func fill(b testing.TB, s *Store, n int) *Store {
	b.Helper()
	index := uint64(0)
	apply := func(cmds ...*wire.Command) {
		index++
		results, _ := s.Apply(index, &wire.Entry{Commands: cmds})
		for _, res := range results {
			if res.Code != wire.Code_OK {
				b.Fatalf("%v", res)
			}
		}
	}
	apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("c"), DiskBudget: 1 << 40}}},
		registerCmd("w1", "n", 0))
	o := &wire.Owner{Worker: "w1", Incarnation: 1}
	var changes []*wire.Change
	for i := range 16 {
		changes = append(changes, &wire.Change{Key: fmt.Sprint("key", i), Value: make([]byte, 64)})
	}
	for i := range n {
		id := sessionID(i)
		epoch := uint64(i) + 2
		apply(
			&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
				Session: id, Nonce: []byte(id), SecretHash: []byte("h"), TtlUs: ttl, Owner: o, DeadlineUs: 1,
			}}},
			&wire.Command{Kind: &wire.Command_Attach{Attach: &wire.Attach{
				Session: id, Epoch: epoch, Owner: o, Number: 1, Client: []byte("c"), Fresh: true,
			}}},
			writeTo(i, 1, 0, changes...),
		)
	}
	return s
}

func sessionID(i int) string { return fmt.Sprintf("session-%08d", i) }

// writeTo is a write on the state seen or, if that is 0, on the result of the preceding command.
func writeTo(i int, seq, seen uint64, changes ...*wire.Change) *wire.Command {
	return &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
		Session: sessionID(i),
		Epoch:   uint64(i) + 2,
		Owner:   &wire.Owner{Worker: "w1", Incarnation: 1},
		Origin: fromClient(
			&wire.ClientOrigin{Instance: []byte("c"), Seq: seq, Prev: seq - 1, Ack: seq},
		),
		Seen:    seen,
		Follows: seen == 0,
		Changes: changes,
		Reply:   &wire.Reply{Seq: seq, Payload: make([]byte, 32)},
		Digest:  1,
	}}}
}
