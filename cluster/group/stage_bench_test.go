package group

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// BenchmarkStageBatch queues 64 proposals of one 256-byte command, cuts them into a batch,
// encodes its entry and answers all. The figures are of 64 writes.
func BenchmarkStageBatch(b *testing.B) {
	const writers = 64
	var cmds [writers][]*wire.Command
	for i := range cmds {
		cmds[i] = []*wire.Command{toyCommand(fmt.Sprintf("%0256d", i))}
	}
	results := make([]*wire.Result, writers)
	for i := range results {
		results[i] = &wire.Result{}
	}
	var q queue
	answered := 0
	b.ReportAllocs()
	for b.Loop() {
		answered = 0
		for _, c := range cmds {
			g, err := newProposal(&toy{}, c, func(r []*wire.Result, err error) { answered += len(r) })
			if err == nil {
				err = q.add(g)
			}
			if err != nil {
				b.Fatal(err)
			}
		}
		batch := q.takeBatch(true)
		if _, err := (&toy{}).Encode(&wire.Entry{TimeUs: 1, Commands: batch.commandList()}); err != nil {
			b.Fatal(err)
		}
		completeProposals(q.distributeResults(batch, results), nil)
		if answered != writers || !q.empty() || q.commands != 0 {
			b.Fatalf("%d of %d writes were answered, %d are left", answered, writers, q.commands)
		}
	}
}
