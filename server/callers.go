package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/server/internal/access"
	"github.com/baton-cluster/baton/server/resources"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/ingress"
)

// UserRateDefault is the default of Config.UserRate, in bytes a second.
const UserRateDefault = 2 << 20

// openGate constructs the gate through which all ports admit their callers, and the budget of their connections.
func (n *Node) openGate(context.Context) error {
	unauthenticated, users := n.cfg.memory().ClientLimits(resources.FileLimit())
	n.budget = connlimit.NewBudget(connlimit.Config{
		Unauthenticated: unauthenticated,
		Users:           users,
		Sessions:        connlimit.Limits{Bytes: n.cfg.memory().SessionBytes()},
		Clock:           n.cfg.Clock,
		Log:             n.cfg.Log,
	})
	n.gate = admission.NewCallerGate(admission.Config{
		UserRate: n.cfg.UserRate, Tuning: n.tuning(), View: n.cluster.FSM().View, Clock: n.cfg.Clock, Wall: n.wall, Log: n.cfg.Log,
	})
	n.callers = access.NewCallers(access.CallersConfig{
		Gate:   n.gate,
		View:   n.cluster.FSM().View,
		Roster: n.roster,
		Clock:  n.cfg.Clock,
		Serve: func(st *rpcnet.Stream, first *wire.ClientFrame, who ingress.Admission) {
			n.worker.Serve(st, first, who) // the worker is constructed later, and before a port serves
		},
	})
	n.callers.RegisterPeerCalls(n.services)
	n.spawn(func() { n.callers.Run(n.ctx) })
	return nil
}

// resizeUserPool takes the Redis keys, the remembered answers and the sessions without clients off the users' pool, once a
// second until the node stops.
func (n *Node) resizeUserPool() {
	for env.Sleep(n.ctx, n.cfg.Clock, time.Second) == nil {
		var keyBytes uint64
		n.cluster.FSM().View(func(st *state.Reader) { keyBytes, _ = st.RedisBudget() })
		n.budget.SetUserBytes(n.cfg.memory().UserBytes(int(keyBytes) + n.worker.Answers().Bytes() + n.budget.SessionStats().Bytes))
	}
}
