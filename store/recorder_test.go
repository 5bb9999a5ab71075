package store

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// The recorder writes down the entries that the tests of this package apply, with their results and hashes. Later builds
// replay them; see recorded_test.go. test/recorded/record.sh copies this file into the source tree of a release, so it uses
// only what all releases have.

const (
	// envRecordLogs names the file that the recorder writes. Without it the recorder does nothing.
	envRecordLogs = "BATON_RECORD_LOGS"
	// logBytesMax and logStepsMax cut a log off. The few tests that go beyond them repeat the same kinds of commands.
	logBytesMax = 1 << 20
	logStepsMax = 3000
	// firstTestTable is the lowest id of the tables that only tests declare.
	firstTestTable = 250
)

// recordedLog is the life of one store, from an empty state or a snapshot on. Messages are kept in their encoding.
type recordedLog struct {
	Base  [][]byte // the records of a snapshot
	Steps []recordedStep
	// Engine is a digest of all keys and values after the last step. Unlike the state hash, it covers indexes and sums.
	Engine uint64

	bytes int
	level uint32 // after the last step
}

// recordedStep is an entry, or a change of the voters if Voters is set.
type recordedStep struct {
	Index   uint64
	Entry   []byte
	Voters  []string
	Results [][]byte
	Hash    uint64
}

var (
	isRecording = os.Getenv(envRecordLogs) != ""
	newLogs     []*recordedLog
)

func TestMain(m *testing.M) {
	if m.Run() != 0 || !isRecording {
		return
	}
	if err := writeLogs(os.Getenv(envRecordLogs)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// recorder records the steps of one store.
type recorder struct {
	log  *recordedLog
	hash uint64 // after the last step
}

// beforeStep begins a new log unless the store is as the last step has left it. A load, a recovery or a test may have changed it.
func (r *recorder) beforeStep(s *Store) {
	if !isRecording || r.log != nil && r.hash == s.Hash() {
		return
	}
	r.log = &recordedLog{}
	newLogs = append(newLogs, r.log)
	if s.Index() == 0 {
		return
	}
	snapshot := s.Snapshot()
	defer snapshot.Close()
	for _, rec := range records(panicker{}, snapshot) {
		r.log.Base = append(r.log.Base, r.log.encode(rec))
		if storetest.TableOf(rec.GetRow().GetKey()) >= firstTestTable {
			r.log.bytes = logBytesMax
		}
	}
}

// afterStep adds an entry or a change of the voters, which the store has applied.
func (r *recorder) afterStep(s *Store, e *wire.Entry, results []*wire.Result, voters []string) {
	if !isRecording {
		return
	}
	r.hash = s.Hash()
	if r.log.bytes >= logBytesMax || len(r.log.Steps) == logStepsMax {
		return
	}
	step := recordedStep{Index: s.Index(), Entry: r.log.encode(e), Voters: voters, Hash: r.hash}
	for _, res := range results {
		step.Results = append(step.Results, r.log.encode(res))
	}
	if r.log.bytes < logBytesMax {
		r.log.Steps = append(r.log.Steps, step)
		r.log.level = s.FeatureLevel()
	}
}

// encode ends the log at a message that has no encoding, and so cannot be in a real log.
func (l *recordedLog) encode(m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	l.bytes += len(b)
	if err != nil {
		l.bytes = logBytesMax
	}
	return b
}

type panicker struct{}

func (panicker) Helper()                           {}
func (panicker) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// writeLogs writes the logs that end at this build's feature level. Earlier releases have recorded the lower levels.
func writeLogs(path string) error {
	var kept []*recordedLog
	for _, l := range newLogs {
		if l.level != wire.FeatureLevel {
			continue
		}
		engine := table.NewMemory()
		if err := l.replay(engine); err != nil {
			return fmt.Errorf("this build does not replay its own log: %w", err)
		}
		l.Engine = digestOfEngine(engine)
		kept = append(kept, l)
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	zip, err := zstd.NewWriter(f, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(gob.NewEncoder(zip).Encode(kept), zip.Close(), f.Close())
}

func readLogs(r io.Reader) (logs []*recordedLog, err error) {
	zip, err := zstd.NewReader(r)
	if err != nil {
		return nil, err
	}
	defer zip.Close()
	err = gob.NewDecoder(zip).Decode(&logs)
	return logs, err
}

// replay applies the log to an empty engine, and fails at the first result or hash that differs.
func (l *recordedLog) replay(engine table.Engine) error {
	s := mustOpen(engine)
	if len(l.Base) > 0 {
		if err := s.Load(source(decodeAll[wire.SnapshotRecord](l.Base...))); err != nil {
			return err
		}
	}
	for _, step := range l.Steps {
		if err := step.replay(s); err != nil {
			return fmt.Errorf("entry %d: %w", step.Index, err)
		}
	}
	return nil
}

func (step *recordedStep) entry() *wire.Entry { return decodeAll[wire.Entry](step.Entry)[0] }

func (step *recordedStep) replay(s *Store) error {
	e := step.entry()
	if step.Voters != nil {
		s.SetVoters(step.Index, step.Voters)
	} else {
		results, _ := s.Apply(step.Index, e)
		for i, want := range decodeAll[wire.Result](step.Results...) {
			if !proto.Equal(want, results[i]) {
				return fmt.Errorf(
					"%.2000v\n(- recorded, + this build):\n%s",
					e.Commands[i],
					cmp.Diff(want, results[i], protocmp.Transform()),
				)
			}
		}
	}
	if s.Hash() != step.Hash {
		return fmt.Errorf("the state hash is %016x, and was %016x, after %.2000v", s.Hash(), step.Hash, e)
	}
	return nil
}

func decodeAll[M any, P interface {
	*M
	proto.Message
}](encoded ...[]byte) (list []P) {
	for _, b := range encoded {
		m := P(new(M))
		if err := proto.Unmarshal(b, m); err != nil {
			panic(err)
		}
		list = append(list, m)
	}
	return list
}

func digestOfEngine(engine table.Source) uint64 {
	d := xxhash.New()
	for _, row := range storetest.Entries(engine) {
		fmt.Fprintf(d, "%x %x\n", row.Key, row.Value)
	}
	return d.Sum64()
}
