package cli

import (
	"context"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// checkout is a workflow whose result is the idempotency key of its last step.
type checkout struct {
	isRenamed atomic.Bool // its first step has another name, as after a bad deploy
	charges   atomic.Int32
}

func (c *checkout) run(t *handlers.TaskCtx, _ string) (string, error) {
	name := "charge"
	if c.isRenamed.Load() {
		name = "bill"
	}
	// Once an error has ended the attempt, the further steps do nothing, so only the last error is needed.
	_, _ = handlers.Step(t, name, func(context.Context, string) (string, error) {
		c.charges.Add(1)
		return "confidential receipt", nil
	})
	_, _ = handlers.Step(t, "coupon", func(context.Context, string) (string, error) {
		return "", handlers.Permanent(baton.AppError("expired", "too old"))
	})
	if err := handlers.Sleep(t, "cool-off", time.Millisecond); err != nil {
		return "", err
	}
	if _, _, err := handlers.WaitFor[bool](t, "approval", 48*time.Hour); err != nil {
		return "", err
	}
	return handlers.Step(t, "ship", func(_ context.Context, key string) (string, error) { return key, nil })
}

// mux has the methods "checkout" and "approve". "import" starts a task that has as many steps as its input has bytes, and
// then sleeps.
func (c *checkout) mux() *handlers.Mux {
	mux := handlers.KV()
	done := func(tx *handlers.Tx, result string, err error) error {
		if err != nil {
			result = baton.CodeOf(err).String()
		}
		return tx.Put("result", []byte("ended with "+result))
	}
	order := handlers.Task(mux, "checkout", c.run, done).WithKey("7")
	rows := handlers.Task(mux, "import", func(t *handlers.TaskCtx, steps int) (string, error) {
		for i := range steps {
			_, _ = handlers.Step(t, fmt.Sprint("row-", i+1), func(context.Context, string) (int, error) { return i, nil })
		}
		return "", handlers.Sleep(t, "pause", time.Hour)
	}, done)
	mux.Handle("checkout", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, order.Start(tx, "") })
	mux.Handle("approve", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, order.Resolve(tx, "approval", true) })
	mux.Handle("import", func(tx *handlers.Tx, input []byte) ([]byte, error) { return nil, rows.Start(tx, len(input)) })
	return mux
}

func (s shop) approve(t *testing.T, id string, secret []byte) {
	t.Helper()
	ctx := rig.Context(t)
	session, err := s.client.Resume(ctx, id, secret)
	rig.Must(t, err)
	_, err = session.Call(ctx, "approve", nil)
	rig.Must(t, err)
	rig.Must(t, session.Detach(ctx))
}

// awaitResult waits until the task of a session has ended, and returns what its result handler has stored.
func (s shop) awaitResult(t *testing.T, id string) string {
	t.Helper()
	s.await(t, "session show "+id, `key "result"`)
	return s.expect(t, exitOK, "session get "+id+" result", "ended with").stdout
}

func (s shop) contentsOf(t *testing.T, id string) *admin.SessionContents {
	t.Helper()
	return decodeLines[admin.SessionInfo](t, s.expect(t, exitOK, "session show --json "+id))[0].Contents
}

// TestOperateWorkflows has one session whose workflow waits, and one whose workflow is held. Its parts build on each other.
func TestOperateWorkflows(t *testing.T) {
	var code checkout
	s := startShop(t, code.mux())
	const waiting = `task "checkout", key "7", waiting for "approval" until `
	const held = `task "checkout", key "7", held because the code asks for the step "bill", but has not passed the step "charge"`
	const steps = "\n  1. step \"charge\", done\n  2. step \"coupon\", failed with expired: \"too old\"\n  3. wait \"cool-off\", timed out\n"
	for _, id := range []string{"waits", "held"} {
		rig.Must(t, s.open(t.Context(), id, "checkout", nil))
		s.await(t, "session show "+id, waiting)
	}
	code.isRenamed.Store(true)
	s.approve(t, "held", shopSecret)
	s.await(t, "session show held", held)
	s.expect(t, exitOK, "snapshot save b.snap")
	const overwrite = " --from b.snap --overwrite --no-undo"

	t.Run("show", func(t *testing.T) {
		text := s.expect(t, exitOK, "session show waits", steps+`  4. wait "approval", pending`).stdout
		until, err := time.Parse(time.RFC3339, regexp.MustCompile(`until (\S+)`).FindStringSubmatch(text)[1])
		if left := time.Until(until); err != nil || left.Round(time.Hour) != 48*time.Hour {
			t.Errorf("the wait ends in %v: %v", left, err)
		}
		text += s.expect(t, exitOK, "session show held", steps+`  4. wait "approval", resolved`, `held task "checkout"`, "ends it").stdout
		if strings.Contains(text, `map "steps:`) ||
			strings.Contains(text+s.expect(t, exitOK, "session show waits --json").stdout, "confidential") {
			t.Errorf("a journal is listed as a collection, or with its values:\n%s", text)
		}
		s.expect(t, exitOK, "status", "failed work, held tasks included: 1")
		failing := decodeLines[admin.SessionInfo](t, s.expect(t, exitOK, "session list --failures --json"))
		if len(failing) != 1 || failing[0].ID != "held" {
			t.Errorf("the sessions with failures are %+v", failing)
		}
	})
	t.Run("show many steps", func(t *testing.T) {
		rig.Must(t, s.open(t.Context(), "many", "import", make([]byte, admin.TaskStepsMax+4)))
		s.await(t, "session show many", `waiting for "pause"`, "25 steps and waits")
		task := s.contentsOf(t, "many").Tasks[0]
		if len(task.Steps) != admin.TaskStepsMax || task.Steps[0].Name != "row-6" || task.Steps[admin.TaskStepsMax-1].Name != "pause" {
			t.Errorf("the steps are %+v", task.Steps)
		}
		s.expect(t, exitOK, "session items many "+task.Journal.Name, "step:row-1\t")
	})
	t.Run("export", func(t *testing.T) {
		const item = `"task":"baton.task/checkout/7","key":"step:charge","json":{"order":1,"value":"confidential receipt"}}`
		s.expect(t, exitOK, "export --session waits", s.expect(t, exitOK, "export --session waits --from b.snap", item).stdout)
		s.expect(t, exitOK, "export --from b.snap", item)
	})
	t.Run("discard and retry", func(t *testing.T) {
		s.expect(t, exitOK, "session retry held", `held task "checkout", key "7": scheduled`)
		s.expect(t, exitOK, "session discard held", `held task "checkout", key "7": ended`)
		if result := s.awaitResult(t, "held"); !strings.Contains(result, "task_held") {
			t.Errorf("the discarded task has %s", result)
		}
	})
	t.Run("restore a held task", func(t *testing.T) {
		s.expect(t, exitOK, "session restore held --run-alarms-and-tasks"+overwrite)
		s.expect(t, exitOK, "session show held", held, steps)
		s.expect(t, exitOK, "session list --failures", "held")
		code.isRenamed.Store(false)
		s.expect(t, exitOK, "session retry --all")
		if result := s.awaitResult(t, "held"); strings.Contains(result, "task_held") {
			t.Errorf("after the rollback the task has %s", result)
		}
	})
	t.Run("restore a wait", func(t *testing.T) {
		s.approve(t, "waits", shopSecret)
		first := s.awaitResult(t, "waits")
		out := decodeLines[restore.Outcome](t, s.expect(t, exitOK, "session restore waits --json --run-alarms-and-tasks"+overwrite))[0]
		if task := s.contentsOf(t, "waits").Tasks[0]; len(out.ReopenedWaits) != 1 || task.DueInUS < (47*time.Hour).Microseconds() {
			t.Errorf("the restore returns %+v, and the task is %+v", out, task)
		}
		secret, err := hex.DecodeString(out.Secret)
		rig.Must(t, err)
		s.approve(t, "waits", secret)
		if again := s.awaitResult(t, "waits"); again != first || code.charges.Load() != 2 {
			t.Errorf("the task has %s, and before the restore %s; two sessions have made %d charges", again, first, code.charges.Load())
		}
	})
	t.Run("restore without tasks", func(t *testing.T) {
		const dropped = `without task "checkout", key "7", which was waiting for "approval"`
		s.expect(t, exitOK, "session restore waits --dry-run"+overwrite, dropped, "--run-alarms-and-tasks")
		s.expect(t, exitOK, "session restore waits --as copy --from b.snap", dropped)
		out := decodeLines[restore.Outcome](t, s.expect(t, exitOK, "session restore waits --json"+overwrite))[0]
		if !slices.Equal(out.DroppedWaits, []restore.Wait{{Task: "checkout", Key: "7", Name: "approval"}}) {
			t.Errorf("the restore names the waits %+v", out.DroppedWaits)
		}
		for _, id := range []string{"waits", "copy"} {
			if c := s.contentsOf(t, id); len(c.Tasks)+len(c.Collections) > 0 {
				t.Errorf("%s has %+v", id, c)
			}
		}
	})
}
