package fsm

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestWatchSession(t *testing.T) {
	f := populated(t, 2, 1)
	changed, stop := f.WatchSession("s000000")
	wantSignal := func(after string, want bool) {
		t.Helper()
		if got := len(changed) > 0; got != want {
			t.Fatalf("after %s: signal %v, want %v", after, got, want)
		}
		if want {
			<-changed
		}
	}
	push := func(session int, seq uint64) *wire.Command {
		cmd := writeCommand(session, seq, nil)
		cmd.GetWrite().Pushes = [][]byte{nil}
		return cmd
	}
	apply(t, f, 10, writeCommand(0, 2, nil), push(1, 2))
	wantSignal("a write, and another session's push", false)
	apply(t, f, 11, push(0, 3), push(1, 3), push(0, 4))
	wantSignal("pushes", true)
	apply(t, f, 12, writeCommand(0, 5, nil))
	wantSignal("the next entry", false)
	takeSnapshot(t, f)
	rig.Must(t, f.Restore(openNewest(t, f)))
	wantSignal("a snapshot", true)
	apply(t, f, 13, &wire.Command{Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: "s000000", Epoch: 2, Owner: owner}}})
	wantSignal("the close", true)
	stop()
	if len(f.watchers.of) != 0 {
		t.Errorf("watchers remain: %v", f.watchers.of)
	}
}
