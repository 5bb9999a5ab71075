package batontest_test

import (
	"encoding/gob"
	"flag"
	"os"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// The tests in this file are steps of test/bench/against, which counts the instructions of Apply. It runs TestRecordTape
// once, and TestReplayTape under valgrind, with and without -dry.
var (
	tapeFile      = flag.String("tape", "", "the file that TestRecordTape writes, and TestReplayTape reads")
	tapeOperation = flag.String("operation", "write", "the operation that TestRecordTape records: write or keyed call")
	dryReplay     = flag.Bool("dry", false, "TestReplayTape stops before the counted entries")
)

const (
	tapeSessions = 1024
	tapeRounds   = 4
	// tapeBatch is the number of commands in a counted entry, as under load.
	tapeBatch = 32
)

// tape is a recording in a file.
type tape struct {
	Setup, Counted [][]byte
	Times          int
}

func TestRecordTape(t *testing.T) {
	if *tapeFile == "" {
		t.Skip("make bench-against runs it")
	}
	i := slices.IndexFunc(operations, func(op operation) bool { return op.name == *tapeOperation })
	if i < 0 {
		t.Fatalf("unknown operation %q", *tapeOperation)
	}
	log := operations[i].record(t, tapeSessions, tapeRounds)
	out := tape{Setup: encodeEntries(t, log.setup), Counted: encodeEntries(t, log.batchCounted()), Times: log.times}
	checkTape(t, out)
	f, err := os.Create(*tapeFile)
	rig.Must(t, err)
	rig.Must(t, gob.NewEncoder(f).Encode(out))
	rig.Must(t, f.Close())
}

// batchCounted joins the counted entries. A Write names the position of its session's last change, so it gets the new one.
func (r recording) batchCounted() (batches []*wire.Entry) {
	position := func(counted, place int) uint64 {
		return uint64(len(r.setup)+1+counted)<<state.PositionBits | uint64(place)
	}
	moved := map[uint64]uint64{}
	for i, e := range r.counted {
		if i%tapeBatch == 0 {
			batches = append(batches, &wire.Entry{TimeUs: e.GetTimeUs(), WallUs: e.GetWallUs()})
		}
		batch := batches[i/tapeBatch]
		for place, c := range e.GetCommands() {
			c = proto.CloneOf(c)
			moved[position(i, place)] = position(i/tapeBatch, len(batch.Commands))
			if seen, ok := moved[c.GetWrite().GetSeen()]; ok {
				c.GetWrite().Seen = seen
			}
			batch.Commands = append(batch.Commands, c)
		}
	}
	return batches
}

// checkTape fails if a counted command is refused, which would be cheaper than the operation.
func checkTape(t *testing.T, recorded tape) {
	s := store.New()
	for i, data := range slices.Concat(recorded.Setup, recorded.Counted) {
		e, err := fsm.DecodeEntry(data)
		rig.Must(t, err)
		results, _ := s.Apply(s.Index()+1, e)
		for place, res := range results {
			if i >= len(recorded.Setup) && res.GetCode() != wire.Code_OK {
				t.Fatalf("in a batch, %v gets %v", e.GetCommands()[place], res)
			}
		}
	}
}

// TestReplayTape applies a tape to a replica with a database, as a follower does.
func TestReplayTape(t *testing.T) {
	if *tapeFile == "" {
		t.Skip("make bench-against runs it")
	}
	f, err := os.Open(*tapeFile)
	rig.Must(t, err)
	defer f.Close()
	var recorded tape
	rig.Must(t, gob.NewDecoder(f).Decode(&recorded))
	dir, err := database.OpenDir(database.Config{Path: "state", FS: vfs.NewMem()})
	rig.Must(t, err)
	// The database stays open, because closing would add to the instructions.
	replica := openReplica(t, dir, nil)
	replica.apply(t, recorded.Setup)
	if *dryReplay {
		return
	}
	replica.apply(t, recorded.Counted)
	t.Logf("operations: %d", recorded.Times)
}
