package migrate

import (
	"bytes"
	"crypto/rand"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
)

func randomBytes(t testing.TB, n int) []byte {
	t.Helper()
	b := make([]byte, n)
	if _, err := rand.Read(b); err != nil {
		t.Fatal(err)
	}
	return b
}

// deliver passes a message through the wire encoding.
func deliver(t testing.TB, req *wire.TransferReq) *wire.TransferReq {
	t.Helper()
	b, err := proto.Marshal(req)
	if err != nil {
		t.Fatal(err)
	}
	got := &wire.TransferReq{}
	if err := proto.Unmarshal(b, got); err != nil {
		t.Fatal(err)
	}
	return got
}

// A snapshot that fits in one chunk is one message, and the target does not copy it.
func TestTransferOfOneMessage(t *testing.T) {
	for _, size := range []int{1, 100, ChunkBytes} {
		sealed := randomBytes(t, size)
		o := NewOutgoing(7, 1, [][]byte{{1}}, sealed)
		req := o.NextMessage()
		if !o.FitsOneMessage() || req == nil || len(req.GetWarm()) != 1 || o.NextMessage() != nil {
			t.Fatalf("%d bytes: not one message", size)
		}
		a, err := NewIncoming(req)
		if err != nil {
			t.Fatal(err)
		}
		received, whole, err := a.AddChunk(req)
		got, bad := a.VerifiedSnapshot()
		if err != nil || bad != nil || !whole || received != uint64(size) || !bytes.Equal(got, sealed) {
			t.Fatalf("%d bytes: %d %v %v %v", size, received, whole, err, bad)
		}
	}
}

// The target receives the complete snapshot although chunks are lost, duplicated or
// reordered.
func TestTransferArrivesWhateverHappens(t *testing.T) {
	whole := randomBytes(t, SealedBytesMax)
	rapid.Check(t, func(rt *rapid.T) {
		size := rapid.SampledFrom([]int{ChunkBytes + 1, 2 * ChunkBytes, 5*ChunkBytes - 1, 9 * ChunkBytes, SealedBytesMax}).Draw(rt, "size")
		o := NewOutgoing(7, 1, nil, whole[:size])
		var a *Incoming
		var flight, late []*wire.TransferReq
		cuts := rapid.IntRange(0, 8).Draw(rt, "cuts")
		for steps := 0; ; steps++ {
			if steps > 10_000 {
				rt.Fatal("it does not end")
			}
			for len(flight) < TransferWindow {
				req := o.NextMessage()
				if req == nil {
					break
				}
				flight = append(flight, req)
			}
			if len(flight) == 0 || cuts > 0 && rapid.IntRange(0, 9).Draw(rt, "cut") == 0 {
				cuts--
				late = append(late, flight...)
				flight = nil
				o.RewindToAcked()
				continue
			}
			from := &flight
			if len(late) > 0 && rapid.Bool().Draw(rt, "late") {
				from = &late // sent before a cut: the response is lost
			}
			i := rapid.IntRange(0, len(*from)-1).Draw(rt, "which")
			req := (*from)[i]
			*from = slices.Delete(*from, i, i+1)
			if a == nil {
				var err error
				if a, err = NewIncoming(req); err != nil {
					rt.Fatal(err)
				}
			}
			received, done, err := a.AddChunk(req)
			if err != nil {
				rt.Fatal(err)
			}
			if from == &flight {
				o.Ack(received)
			}
			if rapid.IntRange(0, 4).Draw(rt, "again") == 0 {
				if again, _, err := a.AddChunk(req); err != nil || again != received {
					rt.Fatalf("repeated: %d then %d, %v", received, again, err)
				}
			}
			if done {
				break
			}
		}
		if got, err := a.VerifiedSnapshot(); err != nil || !bytes.Equal(got, whole[:size]) {
			rt.Fatalf("something else arrived: %v", err)
		}
	})
}

// The last chunk is sent after all others are acknowledged, because its response
// carries the outcome.
func TestTransferHoldsTheLastChunkBack(t *testing.T) {
	o := NewOutgoing(7, 1, nil, randomBytes(t, 3*ChunkBytes))
	for range 2 {
		if o.NextMessage() == nil {
			t.Fatal("the window is not used")
		}
	}
	wide := NewOutgoing(7, 1, nil, randomBytes(t, 9*ChunkBytes))
	for n := range TransferWindow + 1 {
		if (wide.NextMessage() != nil) != (n < TransferWindow) {
			t.Fatalf("chunk %d: the window is not kept", n)
		}
	}
	o.Ack(ChunkBytes)
	if o.NextMessage() != nil {
		t.Fatal("the last chunk overtakes")
	}
	o.Ack(2 * ChunkBytes)
	if o.NextMessage() == nil || o.NextMessage() != nil {
		t.Fatal("the last chunk is not sent once")
	}
	// The response is lost although the target has all chunks: an empty message
	// requests it again.
	o.RewindToAcked()
	o.Ack(3 * ChunkBytes)
	if req := o.NextMessage(); req.GetOffset() != 3*ChunkBytes || len(req.GetSealed()) != 0 || o.NextMessage() != nil {
		t.Fatalf("%v", req)
	}
}

func TestTransferRefusals(t *testing.T) {
	sealed := randomBytes(t, 2*ChunkBytes+5)
	good := NewOutgoing(7, 1, nil, sealed).NextMessage()
	if _, err := NewIncoming(&wire.TransferReq{Total: SealedBytesMax + 1}); wire.CodeOf(err) != wire.Code_SNAPSHOT_TOO_LARGE {
		t.Errorf("over the cap: %v", err)
	}
	if _, err := NewIncoming(&wire.TransferReq{}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("nothing: %v", err)
	}
	for name, change := range map[string]func(*wire.TransferReq){
		"another total":   func(r *wire.TransferReq) { r.Total++ },
		"another sum":     func(r *wire.TransferReq) { r.Sum++ },
		"between chunks":  func(r *wire.TransferReq) { r.Offset = 1 },
		"behind the end":  func(r *wire.TransferReq) { r.Offset = r.Total + 1 },
		"far behind":      func(r *wire.TransferReq) { r.Offset = 1 << 63 },
		"too short":       func(r *wire.TransferReq) { r.Sealed = r.Sealed[:ChunkBytes-1] },
		"empty":           func(r *wire.TransferReq) { r.Sealed = nil },
		"last, too long":  func(r *wire.TransferReq) { r.Offset = 2 * ChunkBytes },
		"last, too short": func(r *wire.TransferReq) { r.Offset, r.Sealed = 2*ChunkBytes, r.Sealed[:4] },
	} {
		a, err := NewIncoming(good)
		if err != nil {
			t.Fatal(err)
		}
		bad := deliver(t, good)
		change(bad)
		if _, _, err := a.AddChunk(bad); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A flipped bit in any chunk is detected before decryption.
func TestTransferFindsDamage(t *testing.T) {
	sealed := randomBytes(t, 2*ChunkBytes+5)
	for at := 0; at < len(sealed); at += ChunkBytes/8 + 1 {
		o := NewOutgoing(7, 1, nil, sealed)
		var a *Incoming
		for req := o.NextMessage(); req != nil; req = o.NextMessage() {
			req = deliver(t, req)
			if i := at - int(req.GetOffset()); i >= 0 && i < len(req.GetSealed()) {
				req.Sealed[i] ^= 1 << (at % 8)
			}
			if a == nil {
				a, _ = NewIncoming(req)
			}
			received, _, err := a.AddChunk(req)
			if err != nil {
				t.Fatal(err)
			}
			o.Ack(received)
		}
		if _, err := a.VerifiedSnapshot(); wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
			t.Fatalf("a bit of byte %d flipped: %v", at, err)
		}
	}
}

// Any message is either rejected or stored within the announced size.
func FuzzIncoming(f *testing.F) {
	f.Add(uint64(10), uint64(0), uint64(0), []byte("0123456789"), uint64(10), uint64(0), []byte{})
	f.Add(uint64(ChunkBytes+1), uint64(0), uint64(3), []byte("x"), uint64(ChunkBytes+1), uint64(ChunkBytes), []byte("y"))
	f.Add(uint64(1<<63), uint64(1<<63), uint64(0), []byte{}, uint64(1), uint64(1<<62), []byte("z"))
	f.Fuzz(func(t *testing.T, total, offset, sum uint64, first []byte, total2, offset2 uint64, second []byte) {
		a, err := NewIncoming(&wire.TransferReq{Total: total, Offset: offset, Sum: sum, Sealed: first})
		if err != nil {
			return
		}
		for _, req := range []*wire.TransferReq{
			{Total: total, Offset: offset, Sum: sum, Sealed: first},
			{Total: total2, Offset: offset2, Sum: sum, Sealed: second},
		} {
			if received, whole, err := a.AddChunk(req); err == nil && (received > total || whole && received != total) {
				t.Fatalf("%d of %d", received, total)
			}
		}
		if got, err := a.VerifiedSnapshot(); err == nil && uint64(len(got)) != total {
			t.Fatalf("%d bytes of %d", len(got), total)
		}
	})
}
