package batontest_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/nodecall"
)

const (
	workSessions = 96
	workValue    = "a value of 64 bytes, as most of those that sessions have to keep"
)

var notes = handlers.List[string]("notes")

func newWorkMux() *handlers.Mux {
	mux := handlers.KV()
	mux.Handle("set", func(tx *handlers.Tx, value []byte) ([]byte, error) { return nil, tx.Put("key", value) })
	mux.Handle("append", func(tx *handlers.Tx, value []byte) ([]byte, error) {
		_, err := notes.Append(tx, string(value))
		return nil, err
	})
	addWorkflow(mux, "steps", func(t *handlers.TaskCtx, name string) error {
		_, err := handlers.Step(t, name, func(context.Context, string) (none, error) {
			time.Sleep(time.Second)
			return none{}, nil
		})
		return err
	})
	addWorkflow(mux, "waits", func(t *handlers.TaskCtx, name string) error { return handlers.Sleep(t, name, time.Second) })
	return mux
}

// addWorkflow adds a method that starts an endless workflow. Each of its turns must take a second.
func addWorkflow(mux *handlers.Mux, method string, turn func(t *handlers.TaskCtx, name string) error) {
	task := handlers.Task(mux, method, func(t *handlers.TaskCtx, _ none) (_ none, err error) {
		for i := 0; err == nil; i++ {
			err = turn(t, fmt.Sprint("turn-", i))
		}
		return none{}, err
	}, func(*handlers.Tx, none, error) error { return nil })
	mux.Handle(method, func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, task.Start(tx, none{}) })
}

// scene is a cluster whose sessions have one key each.
type scene struct {
	*batontest.Cluster
	t        *testing.T
	client   *baton.Client
	ids      []string
	attached []*baton.Session
	logins   int // how many were created
}

// operation is something whose work has a budget.
type operation struct {
	name string
	// attached gives each session a client.
	attached bool
	// prepare, if set, is not counted. run returns how often it has done the operation.
	prepare func(*scene)
	run     func(*scene) (times int)
	// See recording for these.
	cold, writtenBack bool
}

var operations = []operation{
	{name: "write", attached: true, prepare: func(s *scene) { s.write() }, run: (*scene).write},
	{name: "keyed call", prepare: func(s *scene) { s.callWithKeys() }, run: (*scene).callWithKeys},
	{name: "query", attached: true, run: (*scene).query},
	{name: "open", run: (*scene).open},
	{name: "append", attached: true, prepare: func(s *scene) { s.append() }, run: (*scene).append},
	{name: "wake", prepare: (*scene).sleep, run: (*scene).wake, cold: true},
	{name: "step", attached: true, prepare: func(s *scene) { s.startWorkflows("steps") }, run: (*scene).runTurn},
	{name: "wait", attached: true, prepare: func(s *scene) { s.startWorkflows("waits") }, run: (*scene).runTurn},
	{name: "failover", attached: true, run: (*scene).failOver},
	{name: "move", attached: true, run: (*scene).move},
	{name: "drain", attached: true, run: (*scene).drain},
	{name: "new login", prepare: (*scene).ageLogins, run: (*scene).createLogins, cold: true},
	{name: "login change", prepare: (*scene).ageLogins, run: (*scene).changeLogins, cold: true},
	{name: "summarized login change", prepare: (*scene).ageLogins, run: (*scene).changeLogins, writtenBack: true},
	{name: "prolonging", prepare: (*scene).ageLogins, run: (*scene).prolongLogins, cold: true},
	{name: "logout", prepare: (*scene).ageLogins, run: (*scene).logOut, cold: true},
}

// record runs the operation, so many rounds, in a cluster with so many sessions.
func (op operation) record(t *testing.T, sessions, rounds int) recording {
	r := recording{cold: op.cold, writtenBack: op.writtenBack}
	batontest.Run(t, newWorkMux, func(t *testing.T, c *batontest.Cluster) {
		s := &scene{Cluster: c, t: t, client: c.Client("")}
		for range sessions {
			s.addSession(op.attached)
		}
		if op.prepare != nil {
			op.prepare(s)
		}
		c.Settle()
		r.setup = c.Log().Entries()
		for range rounds {
			r.times += op.run(s)
		}
		c.Settle()
		r.counted = c.Log().Entries()[len(r.setup):]
		c.Log().View(func(st *state.Reader) { r.hash = st.Hash() })
	})
	return r
}

func (s *scene) nextID() string {
	s.ids = append(s.ids, fmt.Sprintf("cart:%08d", len(s.ids)))
	return s.ids[len(s.ids)-1]
}

func (s *scene) addSession(attached bool) {
	id, secret, err := s.Backend().OpenSession(s.t.Context(), server.SessionOptions{ID: s.nextID(), TTL: 24 * time.Hour})
	rig.Must(s.t, err)
	_, err = s.Backend().Call(s.t.Context(), id, "set", []byte(workValue))
	rig.Must(s.t, err)
	if attached {
		session, err := s.client.Resume(s.t.Context(), id, secret)
		rig.Must(s.t, err)
		s.attached = append(s.attached, session)
	}
}

func (s *scene) forEachClient(call func(*baton.Session) error) int {
	for _, session := range s.attached {
		rig.Must(s.t, call(session))
	}
	return len(s.attached)
}

func (s *scene) write() int {
	return s.forEachClient(func(session *baton.Session) error {
		_, err := session.Put(s.t.Context(), "key", []byte(workValue))
		return err
	})
}

func (s *scene) query() int {
	return s.forEachClient(func(session *baton.Session) error {
		_, err := session.Get(s.t.Context(), "key")
		return err
	})
}

func (s *scene) append() int {
	return s.forEachClient(func(session *baton.Session) error {
		_, err := session.Call(s.t.Context(), "append", []byte(workValue))
		return err
	})
}

// startWorkflows starts a workflow in each session, and lets it pass its first turn.
func (s *scene) startWorkflows(method string) {
	s.forEachClient(func(session *baton.Session) error {
		_, err := session.Call(s.t.Context(), method, nil)
		return err
	})
	s.Advance(1500 * time.Millisecond)
}

func (s *scene) runTurn() int {
	s.Advance(time.Second)
	return len(s.ids)
}

// callWithKeys does what the HTTP API does for a request with an Idempotency-Key.
func (s *scene) callWithKeys() int {
	for _, id := range s.ids {
		_, err := s.Backend().Caller().CallAs(s.t.Context(), nodecall.Request{
			Session: id,
			Method:  "set",
			Payload: []byte(workValue),
			Key:     rand.Text(),
			Caller:  &wire.ExternalCaller{Credential: "shop", Backend: true},
		})
		rig.Must(s.t, err)
	}
	return len(s.ids)
}

func (s *scene) open() int {
	for range workSessions {
		_, err := s.client.Open(s.t.Context(), baton.OpenOptions{ID: s.nextID(), TTL: time.Hour})
		rig.Must(s.t, err)
	}
	return workSessions
}

func (s *scene) sleep() {
	s.Advance(time.Hour)
	for i, id := range s.ids {
		putToSleep(s.t, s.Cluster, id, uint64(i+1))
	}
}

// putToSleep proposes what the owner of an idle session does, because those of batontest keep all sessions awake. The
// number must rise with each call.
func putToSleep(t *testing.T, c *batontest.Cluster, id string, number uint64) {
	t.Helper()
	cmd := &wire.Sleep{Number: number, Sessions: []string{id}}
	c.Log().View(func(st *state.Reader) { cmd.Owner, cmd.IdleSince = st.Location(id).GetOwner(), st.Position() })
	c.Log().Commit(&wire.Command{Kind: &wire.Command_Sleep{Sleep: cmd}})
	if c.Owner(id) != "" {
		t.Fatalf("%s is awake", id)
	}
}

// wake sends a query to each sleeping session.
func (s *scene) wake() int {
	for _, id := range s.ids {
		_, err := s.Backend().Query(s.t.Context(), id, kv.MethodEcho, nil)
		rig.Must(s.t, err)
	}
	return len(s.ids)
}

// failOver crashes each node in turn, and counts the sessions that lose their owner.
func (s *scene) failOver() (times int) {
	for range 3 {
		victim := s.Owner(s.ids[0])
		for _, id := range s.ids {
			if s.Owner(id) == victim {
				times++
			}
		}
		s.CrashOwner(s.ids[0])
	}
	return times
}

func (s *scene) move() int {
	for _, id := range s.ids {
		s.Move(id)
	}
	return len(s.ids)
}

// drain empties one node, and counts the sessions that leave it.
func (s *scene) drain() (times int) {
	node := s.Owner(s.ids[0])
	job := s.Log().Commit(&wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: []byte("drain"), Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: node,
	}}})[0].GetJob()
	s.Advance(time.Second)
	s.Log().View(func(st *state.Reader) { job = st.Job(job.GetId()) })
	if job.GetState() != wire.JobState_JOB_STATE_DONE {
		s.t.Fatalf("the drain has not ended: %v", job)
	}
	return int(job.GetMoved())
}
