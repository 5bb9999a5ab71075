package restore

import (
	"bytes"
	"testing"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

// TestWaitOfRestoredClusterKeepsItsTime: a wait has three hours left when its cluster is lost. The cluster is restored two
// hours later, and the session is then read from a backup of the new cluster, or from its log.
func TestWaitOfRestoredClusterKeepsItsTime(t *testing.T) {
	const hourUS = uint64(time.Hour / time.Microsecond)
	began := time.Unix(1e9, 0)
	wait := &wire.TimerChange{
		Id:      wire.TaskTimer("checkout", ""),
		AfterUs: 3 * hourUS,
		State:   &wire.TimerState{Waiting: wire.WaitPrefix + "approval"},
	}
	for name, c := range map[string]struct {
		pauses, jumps bool
		wantUS        uint64
	}{
		"before the jump":    {true, false, 3 * hourUS},
		"after the jump":     {true, true, 3 * hourUS},
		"the outage counted": {false, true, hourUS},
	} {
		t.Run(name, func(t *testing.T) {
			s := store.New()
			fill(t, s, began, []*wire.RestorePage{{Timers: []*wire.TimerChange{wait}}})
			rig.Must(t, s.RecoverAsNewCluster(store.Recovery{
				ClusterID: []byte("new"), Index: s.Index() + 1, Voter: "n1", PausesTTLs: c.pauses,
				Root: make([]byte, wire.WrappedRootBytes), Nonce: []byte("new"),
			}))
			if c.jumps {
				sync := &wire.SyncTime{ReplacesUs: began.UnixMicro(), OffsetUs: began.Add(2 * time.Hour).UnixMicro()}
				apply(t, s, &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: sync}})
			}

			var file bytes.Buffer
			rig.Must(t, fsm.WriteSnapshot(&file, s.Snapshot()))
			fromBackup, err := Read(&file, nil, func(string) bool { return true })
			rig.Must(t, err)
			defer fromBackup.Close()
			fromLog, err := collect(func(string) bool { return true }, func(c *collector) error {
				c.readSession(s.Reader, "s")
				return nil
			})
			rig.Must(t, err)
			defer fromLog.Close()
			for source, x := range map[string]*Extract{"backup": fromBackup, "log": fromLog} {
				if got := restoredDelay(t, x); got != c.wantUS {
					t.Errorf("from the %s, the wait has %d µs left, want %d", source, got, c.wantUS)
				}
			}
		})
	}
}

// restoredDelay returns the delay with which the only timer of x would be restored.
func restoredDelay(t *testing.T, x *Extract) (us uint64) {
	s, err := x.First()
	rig.Must(t, err)
	rig.Must(t, x.eachPage(s, func(page *wire.RestorePage) error {
		NewRestorer(x, nil, Options{Timers: true}).convertTimers(page, s.saved)
		us = page.Timers[0].GetAfterUs()
		return nil
	}))
	return us
}
