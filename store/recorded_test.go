package store

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// forEachRelease runs a subtest with the logs that each release has recorded; see recorder_test.go.
func forEachRelease(t *testing.T, test func(t *testing.T, logs []*recordedLog)) {
	if isRecording {
		t.Skip("the recording is being made")
	}
	paths, err := filepath.Glob("testdata/logs/*.zst")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no logs were found: %v", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			f, err := os.Open(path)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			logs, err := readLogs(f)
			if err != nil || len(logs) == 0 {
				t.Fatalf("%d logs were read: %v", len(logs), err)
			}
			test(t, logs)
		})
	}
}

// A failure means that a rule has changed for a released level. Keep the former rule below the next level.
func TestRecordedLogsReplayToEqualResultsAndHashes(t *testing.T) {
	const failuresMax = 5
	forEachRelease(t, func(t *testing.T, logs []*recordedLog) {
		failures := 0
		for i, l := range logs {
			engine := summarizedEngine{table.NewMemory()}
			err := l.replay(engine)
			if err == nil && digestOfEngine(engine) != l.Engine {
				err = errors.New("the rows are equal, but an index or a sum differs")
			}
			if err == nil {
				continue
			}
			t.Errorf("log %d: %v", i, err)
			if failures++; failures == failuresMax {
				return
			}
		}
	})
}

// summarizedEngine makes a store keep summaries of logins, as a node does.
type summarizedEngine struct{ *table.Memory }

func (summarizedEngine) SummaryBytes() int { return 1 << 20 }

// usedEngine notes the tables that get a row.
type usedEngine struct {
	*table.Memory
	used *[256]bool
}

func (e usedEngine) Swap(key, value, spare []byte) ([]byte, bool) {
	e.used[storetest.TableOf(key)] = true
	return e.Memory.Swap(key, value, spare)
}

func (e usedEngine) Set(key, value []byte)    { e.Swap(key, value, nil) }
func (e usedEngine) Insert(key, value []byte) { e.Swap(key, value, nil) }

// A new command or table needs a test in this package, and then a recording of the coming release; see CONTRIBUTING.md.
func TestEachCommandAndTableHasARecording(t *testing.T) {
	succeeded := map[*command]bool{}
	var used [256]bool
	forEachRelease(t, func(t *testing.T, logs []*recordedLog) {
		for _, l := range logs {
			if err := l.replay(usedEngine{table.NewMemory(), &used}); err != nil {
				t.Fatal(err)
			}
			for _, step := range l.Steps {
				cmds := step.entry().GetCommands()
				for i, res := range decodeAll[wire.Result](step.Results...) {
					if res.GetCode() == wire.Code_OK && !res.GetDuplicate() {
						succeeded[declarationOf(cmds[i])] = true
					}
				}
			}
		}
	})
	for _, c := range commands {
		if !succeeded[c] {
			t.Errorf("the command %s succeeds in no recorded log", c.name)
		}
	}
	for id := state.ProgressID; id < firstTestTable; id++ {
		if isTable(byte(id)) && !used[id] {
			t.Errorf("the table %d gets a row in no recorded log", id)
		}
	}
}

// isTable reports whether a table has the id, because a snapshot may then have a row with it.
func isTable(id byte) bool {
	err := table.NewLoader(table.Open(table.NewMemory())).Add(table.Row{Key: table.Key{id}})
	return !errors.Is(err, table.ErrUnknownTable)
}
