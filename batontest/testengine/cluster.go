package testengine

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memcluster"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/app"
	"github.com/baton-cluster/baton/worker/muxparts"
	"github.com/baton-cluster/baton/worker/room"
)

// cluster is the cluster of one test. It has one node, because a kit neither moves sessions nor kills nodes. Only the
// bubble's first goroutine uses the fields that have no lock of their own.
type cluster struct {
	*memcluster.Cluster
	node      *memcluster.Node
	pool      *app.Pool
	gate      *timerGate
	postponed *postponed
	recorder  *recorder
	links     *links
	tabs      map[uint64]*tab
	streams   map[uint64]*stream
	followed  map[uint64]context.CancelFunc // the functions that stop the followed queries

	began     time.Time
	appsClock *appsClock
	requests  []*request // that have not ended

	ctx    context.Context // ends when the cluster closes
	cancel context.CancelFunc
	jobs   sync.WaitGroup
}

// newCluster starts a cluster without sessions and apps.
func newCluster(dropsMessages bool) *cluster {
	c := &cluster{
		gate:      &timerGate{},
		postponed: &postponed{streams: map[string]bool{}},
		recorder:  newRecorder(),
		tabs:      map[uint64]*tab{},
		streams:   map[uint64]*stream{},
		followed:  map[uint64]context.CancelFunc{},
		began:     time.Now(),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.Cluster = memcluster.New(memcluster.Config{
		Nodes:          1,
		NewApplication: c.newApplication,
		HandlerTimeout: server.HandlerTimeoutDefault,
		Admit:          admitTab,
		OnCommit:       c.observeCommit,
		Logger:         slog.New(slog.DiscardHandler),
	})
	c.postponed.clock = c.Clock
	c.recorder.beganUS = c.Clock.LogTimeUS()
	c.Log.Subscribe(c.recorder.recordDroppedMessages)
	if dropsMessages {
		c.Log.Inject(sendsMessages, c.recorder.dropMessages)
	}
	token := &wire.APIToken{Name: "app", Hash: wire.HashAPIToken(appToken), Role: wire.TokenRole_TOKEN_ROLE_APP}
	_, err := c.Commit(&wire.Command{Kind: &wire.Command_CreateApiToken{CreateApiToken: &wire.CreateAPIToken{Token: token}}})
	if err == nil {
		err = c.StartNode(0)
	}
	if err != nil {
		panic(fmt.Sprint("cannot start a cluster in memory: ", err))
	}
	c.links = newLinks(c.pool, c.recorder)
	c.jobs.Go(func() { c.pool.Report(c.ctx, c.node.Owner, c.Log.ProposeWait) })
	synctest.Wait()
	c.Clock.Hurry(migrate.ReconnectMin) // a new director lets no session expire for that long
	return c
}

// observeCommit implements memcluster.Config.OnCommit.
func (c *cluster) observeCommit(cmds []*wire.Command, results []*wire.Result, st *state.Reader) {
	c.postponed.release()
	c.recorder.recordCommit(cmds, results, st)
}

// newApplication returns what the node runs: the built-in methods of bin/baton, and a pool of apps, as in package server.
func (c *cluster) newApplication(n *memcluster.Node) memcluster.Application {
	c.node = n
	c.appsClock = &appsClock{Clock: n.Clock()}
	view, log := n.Replica.View, slog.New(slog.DiscardHandler)
	c.pool = app.NewPool(app.Config{
		Self:           memcluster.NodeName(0),
		Nodes:          func() []app.Node { return nil },
		View:           view,
		Gate:           admission.NewCallerGate(admission.Config{View: view, Clock: n.Clock(), Wall: time.Now, Log: log}),
		Clock:          c.appsClock,
		Log:            log,
		HandlerTimeout: server.HandlerTimeoutDefault,
		ChargeTime:     func(wire.CallerKey, time.Duration) {},
		FindToken: func(hash []byte) (token *wire.APIToken, _ error) {
			view(func(st *state.Reader) { token = st.APITokenByHash(hash) })
			return token, nil
		},
		Rooms: func() []*room.Room { return n.Worker.OccupiedRooms() },
		Call: func(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
			return n.Backend.Call(ctx, session, method, payload)
		},
	})
	builtin := muxparts.Of(handlers.KV(), slog.Default())
	router := app.Router{Application: builtin.App, Pool: c.pool}
	return memcluster.Application{
		Parts: muxparts.Parts{
			App:     application{router, c.gate, c.postponed, c.recorder},
			Signals: app.SignalRouter{Pool: c.pool, Own: builtin.Signals},
		},
		Apps: gatedTasks{c.pool, func(session, name string) bool { return c.mayRunTask(c.recorder.row(session), name) }},
	}
}

// execute runs the commands of an order, and lets the cluster run until it needs the kit.
func (c *cluster) execute(o *order) report {
	r := report{Cluster: o.Cluster}
	if o.Items != nil {
		r.Items = c.readItems(*o.Items)
	} else {
		c.appsClock.wallMS.Store(o.WallMS)
		c.links.beginTurn()
		for i := range o.Commands {
			c.start(&o.Commands[i])
			synctest.Wait() // so that commands take effect in their order
		}
		var wake time.Time
		if o.WakeUS != nil {
			wake = c.began.Add(time.Duration(*o.WakeUS) * time.Microsecond)
		}
		r.More = c.run(wake)
		r.Events = c.recorder.takeEvents()
	}
	r.NowUS = time.Since(c.began).Microseconds()
	return r
}

// readItems returns all items of a collection, in order.
func (c *cluster) readItems(id collectionID) (items []item) {
	c.Log.View(func(st *state.Reader) {
		view := st.View()
		defer view.Close()
		s, name := view.Session(id.Session), wire.AppCollectionPrefix+id.Name
		if s == nil {
			return
		}
		isList := s.Collection(name).GetList()
		for key, value := range s.Items(name).Keys("") {
			it := item{Key: key, Value: append([]byte{}, value...)}
			if isList {
				it.Key, it.Number = "", wire.ListNumber(key)
			}
			items = append(items, it)
		}
	})
	return items
}

// close ends all goroutines of the cluster.
func (c *cluster) close() {
	c.cancel()
	c.links.closeAll()
	for _, t := range c.tabs {
		c.jobs.Go(t.close)
	}
	c.jobs.Go(c.pool.Close)
	c.Close()
	c.jobs.Wait()
}
