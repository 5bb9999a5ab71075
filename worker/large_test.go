package worker

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
	"github.com/baton-cluster/baton/worker/handler"
)

// stateBytesMax is the store's limit, which its API does not let anyone change.
//
//go:linkname stateBytesMax github.com/baton-cluster/baton/store.stateBytesMax
var stateBytesMax int

// largeWorld has the workers "a" and "b", and the shared session "s" at "a", which is not active. It lives in a bubble.
type largeWorld struct {
	*world
	engines []*storetest.Engine
	secret  []byte
}

// newLargeWorld passes onRead to all engines.
func newLargeWorld(t *testing.T, onRead func(key []byte)) *largeWorld {
	x := &largeWorld{}
	t.Cleanup(func() { // after the workers have stopped
		for i, e := range x.engines {
			if e.OpenViews() != 0 {
				t.Errorf("engine %d has %d open views", i, e.OpenViews())
			}
		}
	})
	log := newTestLogOn(func() table.Engine {
		x.engines = append(x.engines, storetest.NewEngine(onRead))
		return x.engines[len(x.engines)-1]
	})
	x.world = newWorldOn(t, log, func(app *testApp) {
		app.HandleRead("scan", func(v *handler.View, prefix []byte) (list []byte, _ error) {
			for key, value := range v.Scan(string(prefix), "") {
				list = fmt.Appendf(list, "%s=%s ", key, value)
			}
			return list, nil
		})
		handleItems(app)
		app.Handle("delete", func(tx *handler.Tx, key []byte) ([]byte, error) { return fmt.Append(nil, tx.Delete(string(key))), nil })
		app.Handle("churn", func(tx *handler.Tx, _ []byte) ([]byte, error) {
			for i := range 500 {
				if err := tx.Put(fmt.Sprintf("%01000d", i), nil); err != nil {
					return nil, err
				}
			}
			return nil, nil
		})
	}, "a", "b")
	c := x.open("a", "s", true)
	x.secret = c.secret
	c.hangUp()
	x.rest()
	return x
}

// rest returns when the replicas have applied everything, and the workers have nothing left to do.
func (x *largeWorld) rest() {
	time.Sleep(4 * *replicaLag)
	synctest.Wait()
}

// write commits a Write that no worker knows of.
func (x *largeWorld) write(w *wire.Write) {
	x.t.Helper()
	x.log.View(func(st *state.Reader) {
		s := st.Header("s")
		w.Session, w.Epoch, w.Owner, w.Seen, w.Origin = "s", s.Epoch, s.Owner.Proto(), s.Change, &wire.Write_Hook{Hook: &wire.HookOrigin{}}
	})
	x.must(&wire.Command{Kind: &wire.Command_Write{Write: w}})
}

// fill adds the keys "key000000" and up in ten entries. n is a multiple of ten.
func (x *largeWorld) fill(n int) {
	for part := range 10 {
		w := &wire.Write{}
		for i := part * n / 10; i < (part+1)*n/10; i++ {
			w.Changes = append(w.Changes, &wire.Change{Key: fmt.Sprintf("key%06d", i), Value: []byte("old")})
		}
		x.write(w)
	}
	x.rest()
}

// join attaches a new member that has the pushes up to pushAck.
func (x *largeWorld) join(worker string, pushAck uint64) *client {
	x.t.Helper()
	c := x.newClient("s", x.secret)
	c.attachAfter(worker, true, pushAck)
	return c
}

func (c *client) attachAfter(worker string, isFresh bool, pushAck uint64) {
	c.t.Helper()
	c.serve(worker, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: c.session, Instance: c.instance, Secret: c.secret, Fresh: isFresh, PushAck: pushAck,
	}}})
	c.attached()
}

// failOver gives the session to the worker "b".
func (x *largeWorld) failOver() {
	x.must(
		&wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "a", Incarnation: x.workers["a"].Incarnation()}}},
	)
	if _, err := (peers{x.world}).Assign(context.Background(), "s"); err != nil {
		x.t.Fatal(err)
	}
	x.rest()
}

// cost is the rows that the workers' replicas have read, and the bytes of commands, results and transfers.
type cost struct{ rows, bytes int }

func (x *largeWorld) total() cost {
	x.rest()
	c := cost{bytes: int(x.logBytes.Load())}
	for _, e := range x.engines[1:] { // the test reads the leader's
		c.rows += e.Reads()
	}
	return c
}

// measureRequests returns the cost of each kind of request, for clients that have the pushes up to pushAck.
func (x *largeWorld) measureRequests(pushAck uint64) map[string]cost {
	x.transfer = func(next func(context.Context) (*wire.TransferResp, error), req *wire.TransferReq) (*wire.TransferResp, error) {
		x.logBytes.Add(int64(proto.Size(req)))
		return next(context.Background())
	}
	costs, before := map[string]cost{}, x.total()
	note := func(name string) {
		now := x.total()
		costs[name], before = cost{now.rows - before.rows, now.bytes - before.bytes}, now
	}
	wantOutcomes(
		x.t.(*testing.T),
		<-x.sendFromNode("a", "a", &wire.CallReq{Query: &wire.NodeCall{Seq: 1, Method: "get", Payload: []byte("key000007")}}),
		wire.Code_OK,
		"old",
	)
	note("a query of the inactive session")
	c := x.join("a", pushAck)
	note("the first attach")
	x.join("a", pushAck).hangUp()
	note("a further attach")
	c.ok(c.write("put", "key000007=new"), "key000007")
	note("a write")
	c.ok(c.query("get", "key000008"), "old")
	note("a query")
	for _, route := range [][2]string{{"a", "b"}, {"b", "a"}} {
		mv := x.begin("s", route[0], route[1])
		x.rest()
		if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m, Attached: true}); err != nil {
			x.t.Fatal(err)
		}
		c = mv.warmAfter(c, mv.token[:], pushAck)
		mv.moved(mv.sendSession(c))
		c.pivoted(mv.m.GetSourceEpoch())
		c.ok(c.query("get", "key000007"), "new")
		note("a move to " + route[1])
	}
	x.failOver()
	c.attachAfter("b", false, pushAck)
	c.request(1, 0, "put", "key000007=again") // a retry gets the first reply
	c.ok(1, "key000007")
	c.ok(c.query("get", "key000007"), "new")
	note("a failover")
	return costs
}

func TestNoRequestCostsTheSizeOfItsSession(t *testing.T) {
	defer func(former int) { stateBytesMax = former }(stateBytesMax)
	stateBytesMax = 16 << 20
	withKeys := func(n int) func(*largeWorld) uint64 {
		return func(x *largeWorld) uint64 { x.fill(n); return 0 }
	}
	withPushes := func(n int) func(*largeWorld) uint64 { // that a member has yet to acknowledge
		return func(x *largeWorld) uint64 {
			x.fill(10)
			x.write(&wire.Write{Pushes: slices.Repeat([][]byte{make([]byte, 4000)}, n)})
			return uint64(n)
		}
	}
	withItems := func(n int) func(*largeWorld) uint64 {
		return func(x *largeWorld) uint64 {
			x.fill(10)
			for range 10 {
				x.appendItems(slices.Repeat([]string{strings.Repeat("x", 100)}, n/10)...)
			}
			return 0
		}
	}
	for name, sizes := range map[string][2]func(*largeWorld) (pushes uint64){
		"keys":   {withKeys(1000), withKeys(100_000)},
		"items":  {withItems(200), withItems(16_000)},
		"pushes": {withPushes(5), withPushes(250)},
	} {
		t.Run(name, func(t *testing.T) {
			var costs [2]map[string]cost
			for i, grow := range sizes {
				synctest.Test(t, func(t *testing.T) {
					x := newLargeWorld(t, nil)
					costs[i] = x.measureRequests(grow(x))
				})
			}
			for _, request := range slices.Sorted(maps.Keys(costs[0])) {
				small, large := costs[0][request], costs[1][request]
				t.Logf("%s: %+v and %+v", request, small, large)
				// The order of goroutines decides whether some headers are read, and larger numbers have more bytes.
				if large.rows > small.rows+32 || large.bytes > small.bytes+32 {
					t.Errorf("%s costs %+v in the larger session, and %+v in the smaller one", request, large, small)
				}
			}
		})
	}
}

func TestSlowScanDelaysNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, readTime = 500, 50 * time.Millisecond
		slow := false
		x := newLargeWorld(t, func(key []byte) {
			if storetest.TableOf(key) == state.KeysID && bytes.Contains(key, []byte("key0")) && slow {
				time.Sleep(readTime)
			}
		})
		x.fill(keys)
		reader, writer, other := x.join("a", 0), x.join("a", 0), x.open("a", "other", false)
		x.rest()
		slow = true
		scan := reader.query("scan", "key")
		time.Sleep(10 * readTime)
		began := time.Now()
		other.ok(other.write("put", "k=v"), "k")
		writer.ok(writer.write("put", "key9=late"), "key9")
		if waited := time.Since(began); waited != 0 {
			t.Errorf("the writes waited for %v", waited)
		}
		reader.silent()
		time.Sleep(keys * readTime)
		if got := string(reader.response(scan).GetPayload()); strings.Count(got, "=old") != keys || strings.Contains(got, "late") {
			t.Errorf("the scan returned %q", got)
		}
	})
}

// A write that the replica has applied is not visible before its result has arrived. Otherwise a query would see its keys
// without its timers and pushes, and an app would cache them under the former label.
func TestReplicaIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.fill(1000)
		reader, writer := x.join("a", 0), x.join("a", 0)
		gate := x.log.Hold(isWrite)
		write := writer.write("put", "key000007=new")
		held := gate.Next(t)
		reader.ok(reader.query("get", "key000007"), "old")
		held.Apply()
		x.rest()
		query := reader.query("get", "key000007")
		fromNode := x.sendFromNode("a", "a", &wire.CallReq{Query: &wire.NodeCall{Seq: 1, Method: "get", Payload: []byte("key000007")}})
		x.rest()
		reader.silent()
		if len(fromNode) > 0 {
			t.Fatalf("the node's query did not wait: %v", <-fromNode)
		}
		held.Answer()
		written, read := writer.response(write), reader.response(query)
		if string(read.GetPayload()) != "new" || read.GetChange() != written.GetChange() {
			t.Errorf("the query returned %v after the write's %v", read, written)
		}
		wantOutcomes(t, <-fromNode, wire.Code_OK, "new")
	})
}

// No result announces a change that the activation has missed.
func TestReplicaIsAheadOfAStaleActivation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.fill(1000)
		c := x.join("a", 0)
		setN := func(value string) {
			x.write(&wire.Write{Changes: []*wire.Change{{Key: "n", Value: []byte(value)}}})
			x.rest()
		}
		setN("10")
		c.ok(c.query("get", "n"), "10")
		setN("20")
		c.ok(c.write("incr", "n"), "21")
	})
}

func TestReplicaIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.fill(1000)
		c := x.join("a", 0)
		x.rest()
		x.replicas["a"].Pause()
		c.ok(c.write("put", "key000011=new"), "key000011")
		c.ok(c.write("put", "key000011a=added"), "key000011a")
		c.ok(c.write("delete", "key000012"), "true")
		c.ok(c.write("delete", "key000012"), "false")
		x.join("a", 0)
		const want = "key000010=old key000011=new key000011a=added key000013=old "
		if got := string(c.response(c.query("scan", "key00001")).GetPayload()); !strings.HasPrefix(got, want) {
			t.Errorf("the scan returned %q", got)
		}
		// The next owner begins only when its replica has the former owner's writes.
		mv := x.begin("s", "a", "b")
		x.replicas["a"].Resume()
		x.rest()
		x.replicas["b"].Pause()
		warm := mv.invite(c)
		last := c.write("incr", "n")
		c.ok(last, "1")
		sent := mv.sendSession(warm)
		x.rest()
		warm.silent()
		x.replicas["b"].Resume()
		mv.moved(sent)
		warm.pivoted(mv.m.GetSourceEpoch())
		warm.seq, warm.last = c.seq, c.last
		warm.request(last, 4, "incr", "n")
		warm.ok(last, "1")
		warm.ok(warm.write("incr", "n"), "2")
	})
}

func TestReplicaIsFarBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.fill(1000)
		c := x.join("a", 0)
		x.rest()
		x.replicas["a"].Pause()
		for range recentKeysBytesMax/(500*(1000+wire.EntryOverheadBytes)) + 1 {
			c.ok(c.write("churn", ""), "")
		}
		prev := c.last
		refused := c.write("incr", "n")
		if r := c.response(refused); r.GetCode() != wire.Code_OVERLOADED || r.GetSettled() {
			t.Fatalf("%v, want a refusal", r)
		}
		x.replicas["a"].Resume()
		x.rest()
		c.request(refused, prev, "incr", "n")
		c.ok(refused, "1")
	})
}

func TestMemberGetsTheOutboxOfALargeSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pushes, received = 200, 20
		x := newLargeWorld(t, nil)
		x.write(&wire.Write{Pushes: slices.Repeat([][]byte{make([]byte, 1000)}, pushes)})
		first := x.join("a", pushes)
		x.replicas["a"].Pause()
		first.ok(first.write("push", "last"), "")
		c := x.join("a", received)
		if got := c.at.GetPushFirst(); got != received+1 {
			t.Errorf("the first push is announced as %d", got)
		}
		for want := uint64(received + 1); want <= pushes+1; want++ {
			if f := c.next(); f.GetPush().GetSeq() != want {
				t.Fatalf("%v, want push %d", f, want)
			}
		}
	})
}

// A Write may evict a window, which the activation learns only from the next header.
func TestAttachAfterEviction(t *testing.T) {
	header := func(window *wire.ClientWindow) *wire.SessionRow {
		return &wire.SessionRow{PushNext: 1, Clients: []*wire.ClientWindow{window}}
	}
	a := newActivation(
		header(&wire.ClientWindow{Client: []byte("c"), Last: 1, Replies: []*wire.CachedReply{{Reply: &wire.Reply{Seq: 1}}}}),
		1,
	)
	a.adoptHeader(header(&wire.ClientWindow{Client: []byte("c"), Last: 1}), 2)
	if len(a.windows["c"].replies) != 1 {
		t.Error("the client's reply is gone")
	}
	a.adoptHeader(header(&wire.ClientWindow{Client: []byte("c")}), 3)
	if len(a.windows["c"].replies) != 0 {
		t.Error("the client's new window has a reply")
	}
}

// TestLayeredKeys compares recent changes over any state that a replica may have with all keys.
func TestLayeredKeys(t *testing.T) {
	key := rapid.StringMatching("[a-c]{0,2}")
	change := rapid.Custom(func(t *rapid.T) *wire.Change {
		return &wire.Change{Key: "k" + key.Draw(t, "key"), Value: []byte(key.Draw(t, "value")), Delete: rapid.Bool().Draw(t, "delete")}
	})
	rapid.Check(t, func(t *rapid.T) {
		changes := rapid.SliceOfN(change, 0, 40).Draw(t, "changes")
		applied := rapid.IntRange(0, len(changes)).Draw(t, "applied")
		var all, replica allKeys
		var recent recentChanges
		all.apply(changes)
		replica.apply(changes[:applied])
		for i := range changes {
			recent.addKeys(changes[i:i+1], uint64(i+1))
		}
		recent.dropUpTo(uint64(rapid.IntRange(0, applied).Draw(t, "dropped")))
		from, limit := "k"+key.Draw(t, "from"), rapid.IntRange(1, 20).Draw(t, "limit")
		read := func(keys state.Ordered) (list []string) {
			if value, ok := keys.Get(from); ok {
				list = append(list, string(value))
			}
			for key, value := range keys.Keys(from) {
				if list = append(list, key+"="+string(value)); len(list) >= limit {
					break
				}
			}
			return list
		}
		got := read(handler.Layered[recentChange]{Changes: &recent.latest, Older: &replica})
		want := read(&all)
		if !slices.Equal(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
		recent.dropUpTo(uint64(len(changes)))
		if recent.bytes != 0 || recent.latest.Len() != 0 {
			t.Fatalf("%d bytes and %d keys are left", recent.bytes, recent.latest.Len())
		}
	})
}
