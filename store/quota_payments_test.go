package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const userQuota = 100_000

// newRoom returns a store with quotas, in which Ada has opened the shared session s.
func newRoom(t *testing.T) *harness {
	h := newHarness(t)
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 3, Bytes: userQuota}}))
	h.ok(with(as("ada", 0, h.openCmd("s", "w1")), func(c *wire.Command) { c.GetOpen().Shared = true }))
	return h
}

// causedBy names the user of a Write to a session of Ada, as the owner does.
func causedBy(user string, c *wire.Command) *wire.Command {
	w, key := c.GetWrite(), wire.UserKey(user).Encode()
	w.ByOpener = user == "ada"
	if !w.ByOpener {
		w.User = key
	}
	for _, m := range w.Sends {
		m.User = key
	}
	return c
}

func sized(key string, bytes int) *wire.Change {
	return &wire.Change{Key: key, Value: make([]byte, bytes-state.EntryBytes(key, nil))}
}

func (h *harness) changeBy(user string, changes ...*wire.Change) *wire.Command {
	return causedBy(user, h.hookCmd(func(w *wire.Write) { w.Changes = changes }))
}

func (h *harness) sendBy(user string, m *wire.Message) *wire.Command {
	return causedBy(user, h.hookCmd(func(w *wire.Write) { w.Sends = []*wire.Message{m} }))
}

func (h *harness) usage(user string) state.Usage { return h.s.UsageOf(wire.UserKey(user)) }

func (h *harness) wantBytes(user string, want int64) {
	h.t.Helper()
	if got := h.usage(user).Bytes; got != want {
		h.t.Fatalf("%d bytes count for %s, want %d", got, user, want)
	}
}

// P9: neither a guest nor the opener can use up the quota of the other.
func TestWhoeverAddsBytesPays(t *testing.T) {
	h := newRoom(t)
	empty := h.usage("ada").Bytes
	h.ok(h.changeBy("eve", sized("eve", userQuota)))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("eve", put("more", "")))
	h.ok(h.changeBy("eve", sized("eve", userQuota)))
	h.ok(h.changeBy("ada", sized("ada", userQuota-int(empty))))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("ada", put("more", "")))
	h.ok(h.changeBy("bob", sized("bob", 1000)))
	h.ok(h.changeBy("cy", sized("cy", 1000)))
	if got := h.s.SessionsOfUser("eve", "", 10); !slices.Equal(got, []state.UserSession{{ID: "s", Bytes: userQuota}}) {
		t.Errorf("Eve's sessions are %v", got)
	}
	if got := h.s.Users("ada", 1); len(got) != 1 || got[0].Identity != "bob" || len(h.s.SessionsOfUser("eve", "s", 10)) > 0 {
		t.Errorf("the page after Ada is %v, or Eve's sessions repeat", got)
	}

	h.ok(h.changeBy("bob", sized("eve", userQuota-5000)))
	h.wantBytes("bob", 0)
	h.wantBytes("eve", userQuota-4000)
	h.wantBytes("cy", 1000)
	h.wantBytes("ada", userQuota)
	h.ok(h.closeCmd("s"))
	if got := h.s.Users("", 10); len(got) > 0 {
		t.Errorf("after the close, this still counts: %v", got)
	}
}

func TestFullUserCanJoinAndLogIn(t *testing.T) {
	h := newRoom(t)
	h.ok(h.changeBy("ada", sized("files", userQuota/2)))
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 3, Bytes: userQuota / 10}}))
	join := func(key string, bytes int) *wire.Command {
		return with(h.changeBy("ada", sized(key, bytes)), func(c *wire.Command) {
			c.GetWrite().Members = []*wire.MemberChange{{Member: &wire.Member{Id: "ada", Identity: "ada"}}}
		})
	}
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("ada", put("here", "ada")))
	h.ok(join("a", 10<<10))
	h.refuse(wire.Code_QUOTA_EXCEEDED, join("b", 10<<10))

	login := as("ada", 0, h.openCmd("login", "w1"))
	h.refuse(wire.Code_QUOTA_EXCEEDED, login)
	login.GetOpen().By = wire.OpenedByNode
	h.ok(login)
}

// Bob stores, and Eve, who is full, deletes his data and sends it on.
func TestFullUserCannotMoveTheDataOfOthers(t *testing.T) {
	h := newRoom(t)
	h.open("archive", "w1")
	move := func(user string) *wire.Command {
		return causedBy(user, h.hookCmd(func(w *wire.Write) {
			w.Changes = []*wire.Change{del("file")}
			w.Sends = []*wire.Message{{To: "archive", Method: "store", Payload: make([]byte, userQuota/4)}}
		}))
	}
	h.ok(h.changeBy("bob", sized("file", userQuota/2)))
	h.ok(h.sendBy("eve", &wire.Message{To: "archive", Method: "store", Payload: make([]byte, userQuota*9/10)}))
	h.refuse(wire.Code_QUOTA_EXCEEDED, move("eve"))
	h.ok(move("bob"))
}

func TestPaymentsAddUpToTheSession(t *testing.T) {
	h, rng := newRoom(t), rand.New(rand.NewPCG(1, 2))
	users := []string{"", "ada", "bob", "cy", "eve"}
	for range 200 {
		change := sized(fmt.Sprint(rng.IntN(4)), 100<<rng.IntN(8))
		if rng.IntN(3) == 0 {
			change = del(change.Key)
		}
		h.ok(h.changeBy(users[rng.IntN(len(users))], change))
		h.wantBytes("ada", int64(h.row("s").Bytes)-h.usage("bob").Bytes-h.usage("cy").Bytes-h.usage("eve").Bytes)
	}
}

func TestRepliesOfGuestsCannotFillTheOpener(t *testing.T) {
	h := newRoom(t)
	h.ok(as("eve", 0, h.attachCmd("s", "c", 1)))
	call := func(seq uint64, replyBytes int) *wire.Command {
		c := h.writeCmd("s", "c", seq, seq-1)
		c.GetWrite().GetClient().Ack = 1
		c.GetWrite().Reply.Payload = make([]byte, replyBytes)
		return causedBy("eve", c)
	}
	h.ok(h.changeBy("eve", sized("eve", userQuota)))
	h.ok(call(1, 100))
	h.wantBytes("eve", userQuota)
	before := h.usage("ada").Bytes
	h.ok(call(2, userQuota/2))
	h.ok(call(3, userQuota/2))
	if added := h.usage("ada").Bytes - before; added > 1<<10 {
		t.Errorf("%d bytes of Eve's replies count for Ada", added)
	}
	h.refuse(wire.Code_QUOTA_EXCEEDED, call(4, userQuota/5))
	h.ok(h.ackCmd("s", "c", 4, 0))
	h.wantBytes("eve", userQuota)
}

func TestTicksLeaveTheOpenerAQuarter(t *testing.T) {
	h := newRoom(t)
	h.ok(h.changeBy("", sized("tick", userQuota-int(h.usage("ada").Bytes))))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("", put("more", "")))
	h.ok(as("ada", 0, h.openCmd("diary", "w1")))
	h.ok(h.changeBy("ada", sized("a", userQuota/5)))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("ada", sized("b", userQuota/5)))

	set := &wire.TimerChange{Id: &wire.TimerID{Name: "own"}}
	h.ok(causedBy("ada", h.hookCmd(func(w *wire.Write) { w.Timers = []*wire.TimerChange{set} })))
	h.tick(second)
	h.ok(causedBy("ada", h.ranCmd("s", "own", sized("reminder", 1000))))
}

// P9: what a guest's alarms store counts for her, however often they repeat.
func TestWorkOfAGuestAtTheQuota(t *testing.T) {
	h := newRoom(t)
	alarm, task := &wire.TimerChange{Id: &wire.TimerID{Name: "alarm"}}, &wire.TimerChange{Id: wire.TaskTimer("task", "")}
	alarm.State = &wire.TimerState{EveryUs: second}
	run := func(set *wire.TimerChange, change *wire.Change, next ...*wire.TimerChange) *wire.Command {
		h.ok(h.hookCmd(func(w *wire.Write) { w.Timers = []*wire.TimerChange{set} }))
		h.tick(second)
		c := h.changeBy("eve", change)
		c.GetWrite().Origin, c.GetWrite().Timers = fromTimer(h.s.Timer(h.s.Header("s"), set.Id)), next
		return c
	}
	h.ok(run(alarm, sized("clock", 2*userQuota), alarm))
	h.wantBytes("eve", 2*userQuota)
	h.refuse(wire.Code_QUOTA_EXCEEDED, run(alarm, sized("more", 1000), alarm))
	h.refuse(wire.Code_QUOTA_EXCEEDED, run(task, sized("more", userQuota/4+1000))) // alarms have left her only the reserve
	h.ok(run(alarm, sized("clock", 2*userQuota), alarm))                           // it adds nothing
}

// alarmOf sets an alarm, and returns the Write of its handler.
func (h *harness) alarmOf(user string, change *wire.Change) *wire.Command {
	set := []*wire.TimerChange{{Id: &wire.TimerID{Name: "clock"}}}
	h.ok(h.hookCmd(func(w *wire.Write) { w.Timers = set }))
	h.tick(second)
	c := causedBy(user, h.ranCmd("s", "clock", change))
	c.GetWrite().Timers = set
	if user == "" {
		c.GetWrite().User = []byte(wire.UnknownUser)
	}
	return c
}

func TestFullGuestStopsNeitherClockNorLeaveHook(t *testing.T) {
	h := newRoom(t)
	h.ok(h.changeBy("eve", sized("eve", userQuota)))
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: userQuota / 10}}))
	h.ok(h.alarmOf("eve", sized("round", 8000)))
	leave := causedBy("eve", h.memberCmd("eve", true))
	leave.GetWrite().Changes = []*wire.Change{sized("left", 8000)}
	h.ok(leave)
	h.wantBytes("eve", userQuota+16_000)
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.alarmOf("eve", sized("more", 1000)))
}

func TestWorkForWhichNobodyPaysIsBounded(t *testing.T) {
	h := newHarness(t)
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: userQuota}}))
	h.openShared("s", "w1")
	h.ok(h.changeBy("", sized("of the back end", 3*userQuota)))
	h.ok(h.alarmOf("", sized("versions", 2*userQuota)))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.alarmOf("", sized("more", 1000)))
	h.ok(h.changeBy("", sized("more", 1000)))
}

func TestAlarmsLeaveTheLastEighthToCalls(t *testing.T) {
	h := newRoom(t)
	h.ok(commandOf(&wire.SetLimits{DiskBudget: userQuota}))
	h.ok(h.alarmOf("ada", sized("versions", userQuota*8/10)))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.alarmOf("ada", sized("more", userQuota/10)))
	h.ok(h.changeBy("bob", sized("call", userQuota/10)))
	h.ok(h.alarmOf("bob", sized("reminder", 1000)))
}

func TestFullUsersSessionIsArchivedAtItsExpiry(t *testing.T) {
	h, ada := newRoom(t), wire.UserKey("ada").Encode()
	cart := sized("cart", userQuota*9/10)
	h.ok(h.changeBy("ada", cart))
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 1}}))
	h.tick(2 * ttl)
	h.open("archive", "w1")
	h.ok(with(h.expireCmd("s"), func(c *wire.Command) { c.GetExpire().Announce = true }))
	h.ok(commandOf(&wire.SetLimits{DiskBudget: 1}))
	h.ok(h.deliverCmd("s", func(w *wire.Write) {
		w.Sends = []*wire.Message{{To: "archive", Method: "m", Payload: cart.Value, User: ada}}
	}))
	h.ok(commandOf(&wire.SetLimits{DiskBudget: 1 << 30}))
	h.ok(h.deliverCmd("archive", func(w *wire.Write) { w.User, w.Changes = ada, []*wire.Change{cart} }))
	h.wantBytes("ada", userQuota*9/10)
}

func TestMessagesCountForTheirUser(t *testing.T) {
	h := newRoom(t)
	for i := range 4 {
		m := opening(fmt.Sprint("inbox", i), "")
		m.Open.Identity = "bob"
		h.ok(h.sendBy("eve", m))
	}
	if h.s.HasSession("inbox3") || h.usage("eve").Sessions != 3 || h.usage("bob") != (state.Usage{}) {
		t.Fatalf("Eve has %+v, and Bob %+v", h.usage("eve"), h.usage("bob"))
	}
	letter := func(bytes int) *wire.Command {
		return h.sendBy("eve", &wire.Message{To: "inbox0", Method: "m", Payload: make([]byte, bytes)})
	}
	h.ok(letter(userQuota / 2))
	h.refuse(wire.Code_QUOTA_EXCEEDED, letter(userQuota/2))
	h.ok(h.changeBy("eve", sized("rest", userQuota-int(h.usage("eve").Bytes))))
	h.ok(letter(100)) // it may ask for a deletion
}

// The messages of ticks count for the opener.
func TestMessagesLeaveTheirUserAQuarter(t *testing.T) {
	h := newRoom(t)
	h.open("archive", "w1")
	h.ok(h.sendBy("ada", &wire.Message{To: "archive", Method: "m"}))
	h.ok(h.deliverCmd("archive", func(w *wire.Write) {
		w.Seen, w.User = h.row("archive").Change, wire.UserKey("ada").Encode()
		w.Changes = []*wire.Change{sized("letters", userQuota*3/2)}
	}))
	h.ok(h.changeBy("ada", sized("a", userQuota/5)))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.changeBy("ada", sized("b", userQuota/5)))
}
