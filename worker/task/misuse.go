package task

import (
	"fmt"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// The errors in this file hold a task that uses steps wrongly. Each shows the right code.

// examples is the right code in one language.
type examples struct{ group, race, await, use string }

var examplesByLanguage = map[string]examples{
	"go": {
		group: `handlers.All(t, handlers.GroupStep("a", a, &x), handlers.GroupStep("b", b, &y))`,
		race:  `v, ok, err := handlers.WaitFor[T](t, "name", timeout)`,
		await: `v, err := handlers.Step(t, "name", run); if err != nil { return err }`,
		use:   `handlers.Step(t, "load", func(context.Context, string) (T, error) { return key.Get(t) }), or handlers.Commit for a call`,
	},
	"python": {
		group: `await t.all({"a": a, "b": b})`,
		race:  `await t.wait_for("name", timeout=60)`,
		await: `await t.step("name", run)`,
		use: `async def load(step) -> State: return await t.state(), then await t.step("load", load); ` +
			`or await t.commit("name", handler) for a call`,
	},
	"typescript": {
		group: `await t.all([['a', a], ['b', b]])`,
		race:  `await t.waitFor('name', { timeoutMs })`,
		await: `await t.step('name', run)`,
		use:   `await t.step('load', () => t.state()), or await t.commit('name', 'handler') for a call`,
	},
}

func misusef(format string, args ...any) error {
	return wire.Errorf(wire.Code_STEP_MISUSE, format, args...)
}

// describeKey returns a key of a journal in words, such as `the step "charge"`.
func describeKey(key string) string {
	kind, name, _ := strings.Cut(key, ":")
	return fmt.Sprintf("the %s %q", wire.Clip(kind, len("step")), wire.Clip(name, 40))
}

// errOverlap is the error of a task that has asked for the second key before the first had ended.
func (e examples) errOverlap(first, second string) error {
	if strings.HasPrefix(first, wire.WaitPrefix) || strings.HasPrefix(second, wire.WaitPrefix) {
		return misusef("%s began before %s had ended. A wait runs alone, outside any step, and has its own timeout: %s",
			describeKey(second), describeKey(first), e.race)
	}
	return misusef("%s began before %s had ended. Steps cannot be nested, and run together only in a group: %s",
		describeKey(second), describeKey(first), e.group)
}

func (e examples) errUnfinished(key string) error {
	return misusef("the task returned before %s had ended. Wait for each step and wait: %s", describeKey(key), e.await)
}

// errOutside is the error of a task that has used its session outside a step before it asked for the key.
func (e examples) errOutside(u use, key string) error {
	return misusef("the task %s outside a step, and would do that again after each wait. Do it inside a step before %s: %s",
		u, describeKey(key), e.use)
}

func (e examples) errInGroup(u use) error {
	return misusef("a step of a group %s, but only a step that runs alone can: %s", u, e.await)
}

func errRepeated(key string) error {
	name := wire.Clip(wire.StepName(key), 40)
	return misusef("the task has used the name %q twice. Each step and wait needs its own name, such as %q and %q in a loop",
		name, name+"-1", name+"-2")
}

func errBadName(key string) error {
	return misusef("%s has an invalid name: a name has 1 to %d bytes of UTF-8", describeKey(key), wire.StepNameBytesMax)
}
