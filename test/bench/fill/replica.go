package main

import (
	"fmt"
	"math/rand/v2"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	sessionsPerEntry = 50
	valueBytes       = 1 << 10
	entryUS          = 1000 // the log time between two entries
	// snapshotEveryBytes is about how much log a node applies between two snapshots while it is filled.
	snapshotEveryBytes = 16 << 20
)

var owner = &wire.Owner{Worker: "w1", Incarnation: 1}

// replica is a state machine on disk that gets its entries without Raft.
type replica struct {
	fsm       *fsm.FSM
	snapshots raft.SnapshotStore
	random    *rand.ChaCha8
	index     uint64 // of the last entry
	logBytes  int    // since the last snapshot
}

// openReplica returns the replica of a new cluster with one worker.
func openReplica(dir string) (_ *replica, err error) {
	r := &replica{fsm: fsm.New(nil), random: rand.NewChaCha8([32]byte{})}
	r.snapshots, err = r.fsm.OpenDatabase(database.Config{Path: dir + "/db"}, raft.NewInmemSnapshotStore(), func() {})
	if err == nil {
		cluster := &wire.InitCluster{ClusterId: []byte("cluster"), DiskBudget: 1 << 40, FeatureLevel: wire.FeatureLevel}
		worker := &wire.RegisterWorker{Id: owner.Worker, Name: "n", Nonce: []byte("nonce")}
		_, err = r.apply([]*wire.Command{
			{Kind: &wire.Command_InitCluster{InitCluster: cluster}},
			{Kind: &wire.Command_RegisterWorker{RegisterWorker: worker}},
		})
	}
	if err != nil {
		r.fsm.Close()
		return nil, err
	}
	return r, nil
}

// apply applies one entry, and takes a snapshot if one is due. It fails if a command is refused.
func (r *replica) apply(commands []*wire.Command) ([]*wire.Result, error) {
	r.index++
	data, err := fsm.EncodeEntry(&wire.Entry{TimeUs: r.index * entryUS, Commands: commands})
	if err != nil {
		return nil, err
	}
	results := r.fsm.Apply(&raft.Log{Index: r.index, Data: data}).([]*wire.Result)
	for _, res := range results {
		if res.GetCode() != wire.Code_OK {
			return nil, fmt.Errorf("a command of entry %d is refused with %v", r.index, res.GetCode())
		}
	}
	r.logBytes += len(data)
	if r.logBytes <= snapshotEveryBytes {
		return results, nil
	}
	r.logBytes = 0
	sink, err := r.snapshots.Create(1, r.index, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		return nil, err
	}
	return results, r.fsm.WriteSnapshotTo(sink)
}

// fill adds the sessions with the numbers in [from, to).
func (r *replica) fill(from, to int) error {
	for ; from < to; from += sessionsPerEntry {
		if err := r.addSessions(from, min(from+sessionsPerEntry, to)); err != nil {
			return err
		}
	}
	return nil
}

// addSessions opens the sessions in [from, to) with one entry. A second entry writes to them, and puts as many older
// sessions to sleep.
func (r *replica) addSessions(from, to int) error {
	sleep := &wire.Sleep{Owner: owner, Number: r.index, IdleSince: 1 << 62}
	var opens, writes []*wire.Command
	for i := from; i < to; i++ {
		opens = append(opens, r.openCommand(i))
		if i >= *awake {
			sleep.Sessions = append(sleep.Sessions, sessionID(i-*awake))
		}
	}
	results, err := r.apply(opens)
	if err != nil {
		return err
	}
	for i, res := range results {
		writes = append(writes, r.writeCommand(from+i, res.GetRow()))
	}
	_, err = r.apply(append(writes, &wire.Command{Kind: &wire.Command_Sleep{Sleep: sleep}}))
	return err
}

func (r *replica) openCommand(i int) *wire.Command {
	return &wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session:    sessionID(i),
		Nonce:      r.randomBytes(wire.IDBytes),
		SecretHash: r.randomBytes(32),
		TtlUs:      1 << 40,
		Owner:      owner,
		DeadlineUs: r.index*entryUS + 1e6,
		By:         "node",
	}}}
}

// writeCommand returns the first Write of session number i. The parameter row is the result of its Open.
func (r *replica) writeCommand(i int, row *wire.SessionRow) *wire.Command {
	seq := uint64(i) + 1
	w := &wire.Write{
		Session: sessionID(i),
		Owner:   owner,
		Epoch:   row.GetEpoch(),
		Seen:    row.GetChange(),
		Origin:  &wire.Write_Node{Node: &wire.NodeOrigin{Caller: owner, Seq: seq, Ack: seq}},
		Changes: []*wire.Change{{Key: "value", Value: r.randomBytes(valueBytes)}},
		Reply:   &wire.Reply{Seq: seq},
	}
	w.Digest = wire.Digest(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

func (r *replica) randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = r.random.Read(b) // it cannot fail
	return b
}

// sessionID returns the id of session i. The ids are in no order, as those of users are.
func sessionID(i int) string { return fmt.Sprintf("user-%016x", uint64(i)*0x9e3779b97f4a7c15) }
