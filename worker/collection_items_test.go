package worker

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/worker/handler"
)

// handleItems adds the methods of the list "l". Those that read it hide their errors.
func handleItems(app *testApp) {
	list := func(v *handler.View, _ []byte) ([]byte, error) {
		page, err := v.Read(&wire.Read{Collection: "l", List: true, Limit: 100})
		if err != nil {
			return []byte("failed"), nil
		}
		var values []string
		for _, item := range page.GetItems() {
			values = append(values, fmt.Sprintf("%d=%s", wire.ListNumber(item.GetKey()), item.GetValue()))
		}
		return []byte(strings.Join(values, " ")), nil
	}
	app.HandleRead("list", list)
	app.Handle("list in a call", func(tx *handler.Tx, _ []byte) ([]byte, error) { return list(tx.View(), nil) })
	app.Handle("append", func(tx *handler.Tx, value []byte) ([]byte, error) {
		n, err := tx.Append("l", value)
		return fmt.Append(nil, n), err
	})
	app.Handle("trim", func(tx *handler.Tx, upTo []byte) ([]byte, error) {
		n, _ := strconv.Atoi(string(upTo))
		_, err := tx.Trim("l", uint64(n))
		return nil, err
	})
	app.Handle("clear", func(tx *handler.Tx, _ []byte) ([]byte, error) { return nil, tx.Clear("l") })
}

// appendItems appends to the list "l" without the knowledge of any worker.
func (x *largeWorld) appendItems(values ...string) {
	c := &wire.CollectionChange{Name: "l", List: true}
	x.log.View(func(st *state.Reader) { c.Last = st.Header("s").Collection("l").GetLast() })
	for _, v := range values {
		c.Last++
		c.Items = append(c.Items, &wire.ItemChange{Key: wire.ListKey(c.Last), Value: []byte(v)})
	}
	x.write(&wire.Write{Collections: []*wire.CollectionChange{c}})
	x.rest()
}

func (x *largeWorld) hasRecentItems(worker string) bool {
	s := x.workers[worker].findSession("s")
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.act.recentItems.byName) > 0
}

func TestItemsThatTheReplicaLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.appendItems("a", "b")
		c := x.join("a", 0)
		want := func(items string) {
			t.Helper()
			c.ok(c.query("list", ""), items)
			c.ok(c.write("list in a call", ""), items)
		}
		x.rest()
		x.replicas["a"].Pause()
		c.ok(c.write("append", "c"), "3")
		c.ok(c.write("trim", "1"), "")
		want("2=b 3=c")
		c.ok(c.write("clear", ""), "")
		c.ok(c.write("append", "d"), "1")
		x.clock.advance(recentItemsTime)
		want("1=d")

		x.replicas["a"].Resume()
		x.rest()
		x.clock.advance(recentItemsTime)
		if x.hasRecentItems("a") {
			t.Error("an idle session keeps the changes that its replica has")
		}
		want("1=d")
	})
}

func TestItemsOfAWriteWithoutAResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.appendItems("a")
		reader, writer := x.join("a", 0), x.join("a", 0)
		gate := x.log.Hold(isWrite)
		write := writer.write("append", "b")
		held := gate.Next(t)
		held.Apply()
		x.rest()
		query := reader.query("list", "")
		x.rest()
		reader.silent()
		held.Answer()
		written := writer.response(write)
		read := reader.response(query)
		if string(read.GetPayload()) != "1=a 2=b" || read.GetChange() != written.GetChange() {
			t.Errorf("the query returned %v after the write's %v", read, written)
		}
	})
}

// The handler that finds the replica ahead has no outcome, even if it hides the error.
func TestItemsAheadOfAStaleActivation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.appendItems("a")
		c := x.join("a", 0)
		x.appendItems("b")
		c.ok(c.write("list in a call", ""), "1=a 2=b")
		x.appendItems("c")
		c.ok(c.query("list", ""), "1=a 2=b 3=c")
	})
}

// moveToLaggingOwner moves the session with the items a and b to the worker "b", whose replica is paused and lacks b.
func moveToLaggingOwner(t *testing.T) (*largeWorld, *client) {
	if *partialRows {
		t.Skip("the activation of a large session waits for the replica")
	}
	x := newLargeWorld(t, nil)
	x.appendItems("a")
	c := x.join("a", 0)
	mv := x.begin("s", "a", "b")
	x.rest()
	x.replicas["b"].Pause()
	warm := mv.invite(c)
	c.ok(c.write("append", "b"), "2")
	mv.moved(mv.sendSession(warm))
	warm.pivoted(mv.m.GetSourceEpoch())
	warm.seq, warm.last = c.seq, c.last
	return x, warm
}

func TestOnlyReadsOfItemsWaitForANewOwnersReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, c := moveToLaggingOwner(t)
		c.ok(c.write("append", "c"), "3")
		c.ok(c.write("put", "k=v"), "k")
		c.ok(c.query("get", "k"), "v")
		call := c.write("list in a call", "")
		x.rest()
		c.silent()
		x.replicas["b"].Resume()
		c.ok(call, "1=a 2=b 3=c")
	})
}

func TestWaitForItemsIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, c := moveToLaggingOwner(t)
		query := c.query("list", "")
		x.rest()
		x.clock.advance(catchUpTime)
		if r := c.response(query); r.GetCode() != wire.Code_RETRY || r.GetSettled() {
			t.Errorf("%v, want a refusal", r)
		}
		call := c.write("list in a call", "")
		x.rest()
		x.clock.advance(catchUpTime)
		x.rest()
		x.workers["b"].withSession("s", func(s *session) {
			if s.running != nil {
				t.Error("the handler still holds its session")
			}
		})
		c.silent()
		x.replicas["b"].Resume()
		x.rest()
		x.clock.advance(workRetry)
		c.ok(call, "1=a 2=b")
	})
}

// A query that has waited for the replica must not see the items of later Writes.
func TestReplicaOvertakesAWaitingQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, c := moveToLaggingOwner(t)
		x.mux.HandleRead("slow list", func(v *handler.View, _ []byte) ([]byte, error) {
			<-x.block
			return x.mux.Query(v, "list", nil)
		})
		query := c.query("slow list", "")
		x.rest()
		c.ok(c.write("append", "c"), "3")
		x.replicas["b"].Resume()
		x.rest()
		x.block <- struct{}{}
		if r := c.response(query); r.GetCode() != wire.Code_RETRY {
			t.Errorf("%v, want a refusal", r)
		}
	})
}

func TestRecentItemsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, func(key []byte) {
			if storetest.TableOf(key) == state.ItemsID {
				t.Errorf("an append has read %q", key)
			}
		})
		c, item := x.join("a", 0), strings.Repeat("x", 1_000_000)
		x.rest()
		x.replicas["a"].Pause()
		for n := range recentItemsBytesMax/len(item) + 1 {
			c.ok(c.write("append", item), strconv.Itoa(n+1))
		}
		prev := c.last
		refused := c.write("append", "last")
		if r := c.response(refused); r.GetCode() != wire.Code_OVERLOADED || r.GetSettled() {
			t.Fatalf("%v, want a refusal", r)
		}
		x.replicas["a"].Resume()
		x.rest()
		c.request(refused, prev, "append", "last")
		c.ok(refused, "18")
	})
}

// A goroutine that keeps a view by mistake must not read a view of the replica that is closed.
func TestViewOutlivesItsHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newLargeWorld(t, nil)
		x.fill(1000)
		x.appendItems("a")
		kept := make(chan *handler.View, 1)
		x.mux.HandleRead("keep", func(v *handler.View, _ []byte) ([]byte, error) {
			kept <- v
			return nil, nil
		})
		c := x.join("a", 0)
		c.ok(c.query("keep", ""), "")
		v := <-kept
		_, found := v.Get("key000001")
		if _, err := v.Read(&wire.Read{Collection: "l", List: true, Limit: 1}); found || wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("the view finds a key: %v; reading an item: %v", found, err)
		}
	})
}
