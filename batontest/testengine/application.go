package testengine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/app"
	"github.com/baton-cluster/baton/worker/handler"
)

// timerGate holds back alarms and tasks until the test asks for them. To the worker, held work looks like work whose app is
// not connected, so the worker tries it again every second.
type timerGate struct {
	// alarms is the number of alarms that may still run.
	alarms atomic.Int64
	// tasks releases all tasks, and workflows those whose wait has timed out.
	tasks, workflows atomic.Bool
}

var errHeld = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the test has not asked for this work")}

// runAlarm calls run, unless alarms are held.
func (g *timerGate) runAlarm(run func() ([]byte, error)) ([]byte, error) {
	if g.alarms.Add(-1) < 0 {
		g.alarms.Add(1)
		return nil, errHeld
	}
	reply, err := run()
	if isNotRun(err) {
		g.alarms.Add(1)
	}
	return reply, err
}

func isNotRun(err error) bool { return errors.As(err, new(handler.NotRunError)) }

// gatedTasks implements task.Apps.
type gatedTasks struct {
	*app.Pool
	mayRun func(session, name string) bool
}

func (t gatedTasks) TaskPolicy(session, name string) (handler.TaskPolicy, error) {
	limits, err := t.Pool.TaskPolicy(session, name)
	if !t.mayRun(session, name) {
		err = errHeld.Err // the limits for the result still apply
	}
	return limits, err
}

// application is the node's handler.Application. It adds four things to a real node's: the gate for alarms, the hold on
// postponed messages, the method plantMethod, and a record of the errors that a node only logs.
type application struct {
	app.Router
	gate      *timerGate
	postponed *postponed
	recorder  *recorder
}

// plantMethod replaces a session's state. Its payload is a plantedState. No app can have a method with this name.
const plantMethod = "testengine/plant"

type plantedState struct {
	State   map[string]json.RawMessage
	Version uint32
}

// hookNames has the hooks whose errors no caller gets.
var hookNames = map[handler.Origin]string{handler.FromJoin: "join", handler.FromLeave: "leave", handler.FromExpiry: "expiry"}

func (a application) Invoke(tx *handler.Tx, call handler.Call) ([]byte, error) {
	invoke := func() ([]byte, error) { return a.Router.Invoke(tx, call) }
	switch {
	case call.Origin == handler.FromAlarm:
		return a.gate.runAlarm(invoke)
	case call.Origin == handler.FromStream && call.Stream.Hook == handler.StreamMessage:
		return a.postponed.runMessage(call.Stream.Stream.ID, invoke)
	case call.Origin == handler.FromNode && call.Method == plantMethod:
		return nil, plant(tx, call.Payload)
	}
	reply, err := invoke()
	switch hook := hookNames[call.Origin]; {
	case err == nil || isNotRun(err):
	case call.Origin == handler.FromJoin && wire.CodeOf(err) == wire.Code_APPLICATION_ERROR: // the refused tab gets it
	case hook != "":
		a.recorder.recordFailure(fmt.Sprintf("the %s hook of %s has failed", hook, tx.Session()), err)
	case call.Origin == handler.FromMessage && !handler.IsDecision(err) && !handler.IsUntimelyAnswer(err):
		a.recorder.recordFailure(fmt.Sprintf("the message %q to %s has failed, and is retried", call.Method, tx.Session()), err)
	case call.Origin == handler.FromNode && call.Method == wire.RoomCallMethod:
		a.recorder.recordFailure(fmt.Sprintf("a call by the room of %s has failed", tx.Session()), err)
	case call.Origin == handler.FromUpgrade:
		a.recorder.recordFailedMigration(tx.Session(), err)
	}
	return reply, err
}

// plant is the handler of plantMethod.
func plant(tx *handler.Tx, payload []byte) error {
	var planted plantedState
	if err := json.Unmarshal(payload, &planted); err != nil {
		return err
	}
	var former []string
	for key := range tx.Scan(wire.AppPrefix, "") {
		former = append(former, key)
	}
	for _, key := range former {
		tx.Delete(key)
	}
	for key, value := range planted.State {
		if err := tx.Put(wire.AppPrefix+key, value); err != nil {
			return err
		}
	}
	return tx.Put(app.VersionKey, strconv.AppendUint(nil, uint64(planted.Version), 10))
}

// appsClock is the clock of the pool of apps. Its wall time is that of the kit's process, whose clock does not follow
// the virtual time. So an alarm that a handler sets for "now plus an hour" is due in an hour, also after an advance.
type appsClock struct {
	env.Clock
	wallMS atomic.Int64
}

func (c *appsClock) Wall() time.Time { return time.UnixMilli(c.wallMS.Load()) }
