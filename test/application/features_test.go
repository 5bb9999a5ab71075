package application

import (
	"cmp"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

const featuresPage = "../../sdk/HANDLERS.md"

// feature is a row of featuresPage. Each language has names of its API, separated by spaces, or none.
type feature struct{ what, golang, typescript, python string }

var features = []feature{
	{"handle a call", "Mux.Handle handlers.Handle", "calls", "@call"},
	{
		"handle a call that only backends and sessions may make",
		"Mux.HandleInternal handlers.HandleInternal",
		"call.internal",
		"call.internal",
	},
	{"handle a query", "Mux.HandleRead handlers.HandleRead", "queries", "@query"},
	{
		"give all followers [one reply](../docs/guides/live-clients.md#follow-a-query)",
		"handlers.HandleSharedRead",
		"query.shared",
		"query.shared",
	},
	{
		"read and change the state",
		"Tx.Get Tx.Scan Tx.Put Tx.Delete Tx.Incr Tx.CompareAndSet handlers.Key",
		"state tx.state",
		"SessionType.state tx.state",
	},
	{"keep [lists and maps](../docs/guides/handlers.md#collections)", "handlers.List handlers.Map", "collections", "baton.List baton.Map"},
	{"know the session and the user", "Tx.Session Tx.Identity", "tx.session tx.identity", "tx.session tx.identity"},
	{"read the caller's [claims](../docs/security/users.md#authorize-users)", "Tx.Identity", "tx.claims", "tx.claims"},
	{"give other systems a key or a fencing token", "Tx.Fence", "tx.fence", "tx.fence"},
	{
		"notice a cancellation, and continue a [trace](../docs/operations/monitoring.md#traces)",
		"Tx.Context",
		"tx.signal tx.traceparent",
		"tx.traceparent",
	},
	{"delete the session", "Tx.Destroy", "tx.destroy call.permission", "tx.destroy call.permission"},
	{"push to all clients", "Tx.Push", "topics tx.push", "tx.push"},
	{"[push to one member or tab](../docs/guides/live-clients.md#private-pushes)", "Tx.To", "tx.to", "tx.push_to"},
	{
		"know the [members](../docs/guides/live-clients.md#members), and who calls",
		"Tx.Members Tx.Member",
		"tx.members tx.member",
		"tx.members tx.member",
	},
	{
		"set the [TTL](../docs/guides/handlers.md#create-expire-and-close-sessions), and act when a session begins",
		"Mux.HandleType Tx.ShortenTTL",
		"ttlSeconds onCreate",
		"SessionType.ttl @on_create tx.shorten_ttl",
	},
	{"act when a member joins or leaves", "Mux.OnJoin Mux.OnLeave", "onJoin onLeave", "@on_join @on_leave"},
	{
		"[admit a user](../docs/security/users.md#authorize-users), and let that user open a session",
		"Mux.HandleType",
		"authorize authorizeOpen",
		"@authorize @authorize_open",
	},
	{"put a user out", "Tx.Expel", "tx.expel", "tx.expel"},
	{"give the session a [listing](../docs/guides/handlers.md#list-a-users-sessions)", "Tx.SetListing", "tx.setListing", "tx.set_listing"},
	{"send a message to another session", "Tx.Send Tx.Sender", "tx.send tx.sender", "tx.send tx.sender"},
	{"open the receiver of a message", "Tx.Opening", "send.open", "send.open"},
	{"take back a message that had no effect", "Mux.OnUndeliverable", "onFailure", "@on_failure"},
	{
		"set alarms with any name, also at a time of day",
		"Mux.OnAlarm Tx.SetAlarm Tx.CancelAlarm",
		"alarms inputs tx.setAlarm setAlarm.key setAlarm.at tx.cancelAlarm",
		"@alarm tx.set_alarm tx.key set_alarm.at tx.cancel_alarm",
	},
	{"repeat an alarm", "Tx.SetRecurringAlarm", "setAlarm.everyMs", "set_alarm.every"},
	{
		"run slow work as a task",
		"handlers.Task Tx.TaskKey",
		"tasks tx.startTask tx.cancelTask tx.task",
		"@task @done tx.start_task tx.cancel_task tx.task tx.task_keys",
	},
	{
		"emit a task's output, and save its progress",
		"TaskCtx.Emit TaskCtx.Checkpoint TaskCtx.Resume",
		"task.emit task.checkpoint task.resume",
		"t.emit t.checkpoint t.resume",
	},
	{"read what a task has emitted", "TypedTask.Output", "tx.output task.output", "tx.output t.output"},
	{"call the session from its task", "TaskCtx.Call TaskCtx.Query", "task.call", "t.call"},
	{
		"run the steps of a [workflow](../docs/guides/workflows.md)",
		"handlers.Step handlers.All handlers.Commit",
		"task.step task.all task.commit",
		"t.step t.all t.commit",
	},
	{
		"let a workflow wait, and end its wait",
		"handlers.WaitFor handlers.Sleep TypedTask.Resolve TypedTask.ResolveEarly",
		"task.waitFor task.sleep tx.resolve",
		"t.wait_for t.sleep tx.resolve",
	},
	{"let changed code follow a running workflow", "TaskCtx.HasReached", "task.hasReached", "t.has_reached"},
	{"read the outcomes of a workflow's steps", "TypedTask.Steps", "tx.steps", "tx.steps"},
	{
		"handle streams",
		"handlers.HandleStream handlers.FindStream handlers.OpenStreams handlers.TaskStream",
		"streams tx.stream tx.streams task.stream",
		"@stream tx.stream tx.streams t.stream",
	},
	{"act when an alarm or a task's result ends with your error", "Mux.OnAlarmFailure Tx.TaskResult", "onFailure", "@on_failure"},
	{"act when the session expires", "Mux.OnExpiry", "onExpiry", "@on_expiry"},
	{"relay [signals](../docs/guides/live-clients.md#signals-and-presence)", "Mux.RelaySignal", "signals", "SessionType.relay"},
	{"handle signals", "Mux.HandleSignal", "onSignal", ""},
	{"send signals", "Tx.SendSignal Tx.SendSignalTo Room.SendSignal Room.SendSignalTo", "tx.sendSignal live.sendSignal live.to", ""},
	{"give [presence](../docs/guides/live-clients.md#signals-and-presence) a type; it works without one", "", "presence", ""},
	{"keep memory beside the state", "handlers.HandleLiveState Mux.OnEnd", "memory saveMemory tx.memory tx.peekMemory", ""},
	{"run a [tick](../docs/guides/live-clients.md#memory-and-ticks) that writes no log", "", "tick live.call", ""},
	{"wrap all handlers in middleware", "Mux.Use", "", ""},
	{"upgrade the state by versions", "Mux.SetStateVersion", "stateVersion migrate", "SessionType.state_version @migrate"},
}

// goAPI returns the names that a cell may have. The value is true if some cell must have the name.
func goAPI() map[string]bool {
	api := map[string]bool{}
	for name := range map[string]any{
		"Handle": handlers.Handle[int, int], "HandleInternal": handlers.HandleInternal[int, int], "HandleRead": handlers.HandleRead[int, int],
		"Key": handlers.Key[int], "List": handlers.List[int], "Map": handlers.Map[int], "Task": handlers.Task[int, int],
		"HandleSharedRead": handlers.HandleSharedRead[int, int],
		"HandleLiveState":  handlers.HandleLiveState[int],
		"HandleStream":     handlers.HandleStream[int, int, int], "FindStream": handlers.FindStream[int, int, int],
		"OpenStreams": handlers.OpenStreams[int, int, int], "TaskStream": handlers.TaskStream[int, int, int],
		"Step": handlers.Step[int], "All": handlers.All, "Commit": handlers.Commit[int, int],
		"WaitFor": handlers.WaitFor[int], "Sleep": handlers.Sleep,
	} {
		api["handlers."+name] = true
	}
	for receiver, required := range map[any]bool{new(handlers.Mux): true, new(handlers.Tx): true, new(handlers.TaskCtx): false, new(handlers.Room): false, new(handlers.TypedTask[int]): false} {
		typ := reflect.TypeOf(receiver)
		for method := range typ.Methods() {
			api[strings.TrimSuffix(typ.Elem().Name(), "[int]")+"."+method.Name] = required
		}
	}
	return api
}

// TestReferenceHasEachFeature checks the column for Go, and the page. sdk/typescript/test/features.test.js and
// sdk/python/tests/test_docs.py check the page's other columns.
func TestReferenceHasEachFeature(t *testing.T) {
	api := goAPI()
	for _, f := range features {
		for name := range strings.FieldsSeq(f.golang) {
			if _, ok := api[name]; !ok {
				t.Errorf("%q names %s, which does not exist", f.what, name)
			}
			api[name] = false
		}
	}
	for name, missing := range api {
		if missing {
			t.Errorf("no feature names %s", name)
		}
	}
	text := rig.TableHead("a handler can", "Go", "TypeScript", "Python")
	for _, f := range features {
		text += rig.TableRow(f.what, renderNames(f.golang), renderNames(f.typescript), renderNames(f.python))
	}
	rig.GeneratedPart(t, featuresPage, "features", text)
}

func renderNames(names string) string { return cmp.Or(rig.CodeList(strings.Fields(names)), "–") }
