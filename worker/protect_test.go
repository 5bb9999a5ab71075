package worker

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestProtectedRunOutlastsItsCaller(t *testing.T) {
	w := newWorld(t, "a")
	w.mux.Handle("protected", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		if err := tx.Protect(false); err != nil {
			return nil, err
		}
		w.running <- struct{}{}
		<-w.block
		return []byte("done"), tx.Context().Err()
	})
	c := w.open("a", "s", false)
	seq := c.write("protected", "")
	<-w.running
	c.send(cancelOf(seq, 0))
	c.taken()
	close(w.block)
	c.ok(seq, "done")
}

func TestProtectedRunHasNoDeadline(t *testing.T) {
	c := caller{expires: 10}
	if err := c.protect(9); err != nil || c.markHandlerReturned(11) != nil {
		t.Errorf("the deadline has ended the run: %v", err)
	}
	c.resetForRerun()
	if err := c.protect(11); err != errTooLate {
		t.Errorf("a run begins after its deadline: %v", err)
	}
}

func TestProtectedRunCanBeFirstOfItsBatch(t *testing.T) {
	w := newWorld(t, "a")
	w.stubborn()
	w.mux.Handle("first", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		if err := tx.Protect(true); err != nil {
			return nil, err
		}
		return []byte(w.state("s", "n")), nil // from the log
	})
	c := w.open("a", "s", false)
	c.write("stubborn", "")
	<-w.running
	c.write("incr", "n")
	seq := c.write("first", "")
	c.taken()
	close(w.block)
	c.ok(seq, "1")
}

// The log would refuse the Write of a client whose replies fill its cache, after the handler has changed the app's memory.
func TestHostedRoomWaitsForAcknowledgements(t *testing.T) {
	w := newWorld(t, "a")
	w.mux.Handle("large", func(*handler.Tx, []byte) ([]byte, error) {
		return []byte(strings.Repeat("x", hostedReplyBytesMax+1)), nil
	})
	c := w.open("a", "s", true)
	w.workers["a"].OccupiedRooms()[0].Host()
	for seq, want := range []wire.Code{wire.Code_OK, wire.Code_REPLY_CACHE_FULL} {
		c.send(
			&wire.ClientFrame{
				Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: uint64(seq + 1), Prev: uint64(seq), Ack: 1, Method: "large"}},
			},
		)
		if got := c.response(uint64(seq + 1)).GetCode(); got != want {
			t.Fatalf("call %d has ended with %v, want %v", seq+1, got, want)
		}
	}
}

func TestUserAtTheQuotaCostsAnAppItsMemoryOnce(t *testing.T) {
	w, _ := newLoginWorld(t, "a")
	var runs atomic.Int64
	w.mux.Handle("build", func(tx *handler.Tx, value []byte) ([]byte, error) {
		if err := tx.Protect(true); err != nil {
			return nil, err
		}
		runs.Add(1)
		return nil, tx.Put("world", value)
	})
	w.open("a", "s", true)
	w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 1000}}}})
	build := func(user string, bytes int) wire.Code {
		c := w.logIn("a", &wire.Grant{Identity: user}, false)
		c.attached()
		return c.response(c.write("build", strings.Repeat("x", bytes))).GetCode()
	}
	for range 3 {
		if code := build("eve", 2000); code != wire.Code_QUOTA_EXCEEDED || runs.Load() != 1 {
			t.Fatalf("Eve has got %v, and the handler has run %d times", code, runs.Load())
		}
	}
	if code := build("bob", 10); code != wire.Code_OK {
		t.Errorf("Bob has got %v", code)
	}
}
