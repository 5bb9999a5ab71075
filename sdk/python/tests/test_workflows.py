"""Steps, groups, commits and waits, on the engine of the test kit."""

import asyncio
import functools
import gc
import json
import weakref
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date

import pytest
from pydantic import BaseModel

import baton
from baton.testing import TestSession
from baton.testing._app import LocalApp

DAY = 86_400

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


@dataclass
class Order:
    paid: list[int] = field(default_factory=list)


@dataclass
class Receipt:
    cents: int
    day: date


class Approval(BaseModel):
    by: str
    day: date


async def pay(tx, cents: int) -> Receipt:
    tx.state.paid.append(cents)
    if cents < 0:
        raise baton.AppError("negative", "cannot pay less than nothing")
    return Receipt(cents, date(2030, 1, 2))


class Flow:
    """A session whose task "flow" has a given function, and the means to watch that task."""

    def __init__(self, function, **options):
        self.outcome = None
        #: What the done handler has read with `steps`.
        self.journal = None
        #: The types of the messages that the app has sent.
        self.sent = Counter()
        self.session = TestSession(self._declare(function, options))
        self.session._driver.filter = self._count

    def deploy(self, function, **options):
        self.session._driver.replace_app([self._declare(function, options)])

    async def call(self, handler):
        """Runs a function as a call, and returns its result."""
        self._handler = handler
        await self.session.call("act")
        return self._reply

    async def start(self):
        await self.call(lambda tx: tx.start_task(self.task))
        await self.session.run_tasks()
        return self

    async def resolve(self, wait, value, **options):
        await self.call(lambda tx: tx.resolve(self.task, wait, value, **options))
        await self.session.run_tasks()

    async def steps(self):
        return await self.call(lambda tx: tx.steps(self.task))

    @property
    def result(self):
        assert self.outcome and not self.outcome.error, (self.outcome, self.session.holds, self.session.waits)
        return self.outcome.result

    @property
    def hold(self):
        return self.session.holds.get(("flow", ""))

    def _count(self, message, send):
        self.sent[json.loads(message)["type"]] += 1
        send(message)

    def _declare(self, function, options):
        order = baton.SessionType("order", ttl=90 * DAY, state=Order)
        order.call(internal=True)(pay)
        self.task = order.task(name="flow", **options)(function)

        @order.call
        async def act(tx):
            reply = self._handler(tx)
            self._reply = await reply if asyncio.iscoroutine(reply) else reply

        @order.done(self.task)
        async def done(tx, outcome):
            self.outcome = outcome
            self.journal = await tx.steps(self.task, key=tx.key)

        return order


class Effects(list):
    """The names of the steps that have run."""

    def step(self, name, result=None):
        return lambda step: self.append(name) or result


@pytest.fixture
def ran():
    return Effects()


async def assert_too_late(flow, wait):
    with pytest.raises(baton.BatonError) as raised:
        await flow.call(lambda tx: (tx.state.paid.append(1), tx.resolve("flow", wait, "late")))
    assert (raised.value.code, flow.session.state.paid) == ("wait_ended", [])


async def test_values_have_their_types_in_the_first_run_and_in_the_replay():
    receipt = Receipt(350, date(2030, 1, 2))
    approval = Approval(by="ada", day=date(2030, 1, 3))
    seen = []

    async def charge(step) -> Receipt:
        return receipt

    def approve(by, step) -> Approval:
        return Approval(by=by, day=approval.day)

    class Days:
        async def __call__(self, step) -> set[date]:
            return {receipt.day}

    async def checkout(t):
        async def load(step) -> Order:
            return await t.state()

        values = [
            await t.step("charge", charge),
            await t.all({"z": functools.partial(approve, "ada"), "a": Days(), "plain": lambda step: {"n": [2**70]}}),
            await t.all({}),
            await t.commit("typed", pay, 350),
            await t.commit("named", "pay", 1),
            await t.step("load", load),
            await t.wait_for("approval", Approval, timeout=DAY),
        ]
        seen.append(values)
        await t.sleep("pause", DAY)

    flow = await Flow(checkout).start()
    assert flow.session.waits == {("flow", ""): "approval"}
    await flow.resolve("approval", approval)
    await flow.session.advance(DAY)
    group = [approval, {receipt.day}, {"n": [2**70]}]
    assert seen == [[receipt, group, [], receipt, {"cents": 1, "day": "2030-01-02"}, Order([350, 1]), approval]] * 2
    assert (flow.result, flow.session.state.paid) == (None, [350, 1])


async def test_task_gets_the_committed_value_and_not_the_object():
    original = [1]

    async def checkout(t):
        return await t.step("list", lambda step: original) is original

    assert (await Flow(checkout).start()).result is False


async def test_each_sender_is_told_what_the_task_sees():
    async def checkout(t):
        answers = [await t.wait_for(name, timeout=DAY) for name in ["first", "early", "missed"]]
        await t.sleep("last", DAY)
        return answers

    flow = Flow(checkout)
    await assert_too_late(flow, "first")
    await flow.start()
    with pytest.raises(baton.BatonError, match="other_wait.*early=True"):
        await flow.resolve("early", 1)
    await flow.resolve("early", 0, early=True)
    await assert_too_late(flow, "early")
    await flow.resolve("first", False)
    await assert_too_late(flow, "first")
    await flow.session.advance(DAY)
    await assert_too_late(flow, "missed")
    assert list((await flow.steps()).items()) == [
        ("first", baton.StepOutcome(ok=True, value=False)),
        ("early", baton.StepOutcome(ok=True, value=0)),
        ("missed", baton.StepOutcome(timed_out=True)),
        ("last", baton.StepOutcome(pending=True)),
    ]
    await flow.resolve("last", None)
    assert flow.result == [False, 0, None]
    await assert_too_late(flow, "another")


async def forever(step):
    await asyncio.Future()


async def gather_steps(t, run):
    await asyncio.gather(t.step("a", run), t.step("b", run))


async def gather_and_ignore_errors(t, run):
    await asyncio.gather(t.step("a", run), return_exceptions=True)


async def race_waits(t, run):
    waits = [asyncio.create_task(t.wait_for(name, timeout=DAY)) for name in "ab"]
    await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)


async def race_a_timer(t, run):
    await asyncio.wait([asyncio.create_task(t.step("a", run))], timeout=DAY)


async def commit_beside_a_sleep(t, run):
    commit = asyncio.create_task(t.commit("a", pay, 1))
    await t.sleep("b", DAY)
    await commit


async def task_group(t, run):
    async with asyncio.TaskGroup() as group:
        group.create_task(t.step("a", run))
        group.create_task(t.step("b", run))


async def wait_for_a_step(t, run):
    with suppress(TimeoutError):
        await asyncio.wait_for(t.step("a", forever), 0.001)


async def time_out_a_step(t, run):
    async def swallow(step):
        timeout.reschedule(0)
        with suppress(asyncio.CancelledError):
            await asyncio.Future()
        return "half of the work"

    with suppress(TimeoutError):
        async with asyncio.timeout(None) as timeout:
            await t.step("a", swallow)


async def time_out_a_wait(t, run):
    async with asyncio.timeout(0):
        await t.wait_for("a", timeout=DAY)


async def nest(t, run):
    await t.step("outer", lambda step: t.step("inner", run))


async def repeat_a_name(t, run):
    await t.step("a", lambda step: 1)
    await t.step("a", run)


async def commit_an_invalid_input(t, run):
    with suppress(Exception):
        await t.commit("a", pay, object())


async def read_outside(t, run):
    await t.state()


async def emit_in_a_group(t, run):
    await t.all({"a": lambda step: t.emit(1), "b": lambda step: 1})


@pytest.mark.parametrize(
    "misuse, advice",
    [
        (gather_steps, 'await t.all({"a": a, "b": b})'),
        (gather_and_ignore_errors, "Await it directly"),
        (race_waits, 'await t.wait_for("name", timeout=60)'),
        (race_a_timer, "Await it directly"),
        (commit_beside_a_sleep, "A wait runs alone"),
        (task_group, "await t.all("),
        (wait_for_a_step, 'the step "a"'),
        (time_out_a_step, 'before the step "a" had ended'),
        (time_out_a_wait, 'before the wait "a" had ended'),
        (commit_an_invalid_input, "invalid argument"),
        (nest, "cannot be nested"),
        (repeat_a_name, 'the name "a" twice'),
        (read_outside, 'await t.step("load"'),
        (emit_in_a_group, "only a step that runs alone"),
    ],
)
async def test_misuse_fails_in_the_first_run(misuse, advice, ran):
    async def checkout(t):
        ran.append("task")
        await misuse(t, ran.step("step"))
        await t.step("next", ran.step("next"))

    flow = await Flow(checkout).start()
    assert advice in flow.hold
    assert (ran, flow.session.state.paid, flow.session.pushes) == (["task"], [], [])


async def test_timeout_that_does_not_expire_changes_nothing():
    async def checkout(t):
        async with asyncio.timeout(DAY):
            return [await t.step("a", lambda step: 1), await t.wait_for("b", timeout=DAY)]

    flow = await Flow(checkout).start()
    await flow.resolve("b", 2)
    assert flow.result == [1, 2]


@pytest.mark.parametrize("is_last", [False, True])
async def test_forgotten_await_holds_the_task_before_its_next_step(is_last, ran):
    async def checkout(t):
        ran.append("task")
        await t.step("first", lambda step: 1)
        t.step("charge", ran.step("charge"))
        if not is_last:
            with suppress(Exception):
                await t.step("ship", ran.step("ship"))

    flow = await Flow(checkout).start()
    assert "step() was not awaited: write `await` before it" in flow.hold
    assert ran == ["task"]


@pytest.mark.parametrize("code", ["bad_request", "bad_payload", "step_misuse", "unknown_method", "quota_exceeded"])
async def test_own_error_may_have_a_code_of_baton(code):
    def refuse(step):
        raise baton.AppError(code)

    async def checkout(t):
        await t.step("a", refuse)

    flow = await Flow(checkout).start()
    assert flow.outcome.error.code == code


async def test_failed_step_of_a_group_is_retried_alone():
    runs = []

    async def checkout(t):
        def run(name, failures, step):
            runs.append((name, t.attempt, step.idempotency_key))
            if t.attempt <= failures:
                raise OSError("no connection")
            return name

        results = await t.all({"a": functools.partial(run, "a", 2), "b": functools.partial(run, "b", 0)})
        return [*results, await t.step("c", functools.partial(run, "c", 1))]

    assert (await Flow(checkout).start()).result == ["a", "b", "c"]
    assert [run[:2] for run in runs] == [("a", 1), ("b", 1), ("a", 2), ("a", 3), ("c", 1), ("c", 2)]
    assert len({(name, key) for name, _, key in runs}) == len({key for _, _, key in runs}) == 3


async def test_errors_are_the_same_after_a_deploy_and_end_the_task(ran, caplog):
    seen = []

    def fail(name, error):
        def run(step):
            ran.append(name)
            raise error

        return run

    async def checkout(t):
        errors = []
        for request in [
            lambda: t.step("own", fail("own", baton.AppError("declined", "no money", permanent=True))),
            lambda: t.step("other", fail("other", OSError("no connection")), attempts=2),
            lambda: t.step("cancelled", fail("cancelled", asyncio.CancelledError()), attempts=2),
            lambda: t.commit("refused", pay, -1),
        ]:
            try:
                await request()
            except baton.AppError as error:
                errors.append((type(error), error.code, error.message))
        seen.append(errors)
        await t.sleep("pause", 60)
        await t.all({"fine": ran.step("fine"), "last": fail("last", baton.AppError("sold_out", "no tea"))})

    flow = await Flow(checkout).start()
    flow.deploy(checkout)
    await flow.session.advance(DAY)
    expected = [
        (baton.AppError, "declined", "no money"),
        (baton.AppError, "handler_error", "no connection"),
        (baton.AppError, "handler_error", "CancelledError"),
        (baton.AppError, "negative", "cannot pay less than nothing"),
    ]
    assert seen == [expected] * 2
    assert Counter(ran) == {"own": 1, "other": 2, "cancelled": 2, "fine": 1, "last": 1}
    assert flow.outcome.error == flow.journal["last"].error == baton.Error("sold_out", "no tea")
    assert flow.session.state.paid == []
    assert "OSError: no connection" in caplog.text


@pytest.mark.parametrize(
    "value, code",
    [
        (date(2030, 1, 2), "bad_payload"),
        (Order(), "bad_payload"),
        ((1, 2), "bad_payload"),
        (float("nan"), "bad_payload"),
        (object(), "bad_payload"),
        ("x" * (9 << 20), "value_too_large"),
    ],
    ids=lambda value: type(value).__name__,
)
async def test_result_that_would_not_come_back_holds_the_task(value, code, ran):
    async def checkout(t):
        with suppress(Exception):
            await t.step("a", ran.step("a", value))

    flow = await Flow(checkout).start()
    assert (code in flow.hold, ran) == (True, ["a"])


@pytest.mark.parametrize("interrupts", ["wait", "retry"])
async def test_ended_attempt_runs_nothing_and_is_freed(interrupts, ran):
    orders = weakref.WeakValueDictionary()

    async def checkout(t):
        order = orders[t.attempt] = Order()
        try:
            if interrupts == "wait":
                await t.sleep("pause", DAY)
            else:
                await t.step("flaky", lambda step: 1 // (t.attempt - 1))
                return
        except Exception:
            ran.append("except")
        except BaseException:
            with suppress(BaseException):
                await t.step("refund", ran.step("refund"))
            with suppress(BaseException):
                await t.call(pay, 1)
            try:
                await t.commit("undo", pay, 1)
            finally:
                ran.append("ended")
                return order.paid

    flow = await Flow(checkout).start()
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
    await asyncio.sleep(0)  # the loop's present callback still refers to those tasks
    gc.collect()
    assert (ran, flow.session.state.paid) == (["ended"], [])
    if interrupts == "wait":
        assert (flow.outcome, len(orders)) == (None, 0)
    else:
        assert flow.result is None


async def test_renamed_step_holds_the_task_until_a_rollback(ran):
    def version(*names):
        async def checkout(t):
            await t.step(names[0], ran.step(names[0]))
            await t.sleep("pause", DAY)
            for name in names[1:]:
                await t.step(name, ran.step(name))

        return checkout

    flow = await Flow(version("charge")).start()
    flow.deploy(version("bill"))
    await flow.session.advance(DAY + 60)
    assert 'asks for the step "bill", but has not passed the step "charge"' in flow.hold
    flow.deploy(version("charge", "ship"))
    await flow.session.run_tasks()
    assert (flow.result, ran) == (None, ["charge", "ship"])


async def test_changed_code_follows_the_former_path(ran):
    def version(choose_name):
        async def checkout(t):
            name = choose_name(t)
            await t.step(name, ran.step(name))
            await t.sleep("pause", DAY)
            return [t.has_reached("pause"), t.has_reached("bill")]

        return checkout

    flow = await Flow(version(lambda t: "charge")).start()
    flow.deploy(version(lambda t: "charge" if t.has_reached("charge") else "bill"))
    await flow.session.advance(DAY + 60)
    assert (flow.result, ran) == ([True, False], ["charge"])


async def test_value_that_no_longer_fits_holds_the_task(ran):
    def version(result_type, value_type):
        async def checkout(t):
            async def charge(step) -> result_type:
                return "r-1"

            with suppress(Exception):
                await t.step("charge", charge)
                await t.wait_for("approval", value_type, timeout=DAY)
            await t.step("ship", ran.step("ship"))

        return checkout

    flow = await Flow(version(str, str)).start()
    flow.deploy(version(Receipt, str))
    await flow.resolve("approval", "fine")
    assert 'cannot read the outcome of the step "charge"' in flow.hold
    flow.deploy(version(str, Approval))
    await flow.session.run_tasks()
    assert ('cannot read the outcome of the wait "approval"' in flow.hold, ran) == (True, [])
    flow.deploy(version(str, str))
    await flow.session.run_tasks()
    assert (flow.result, ran) == (None, ["ship"])


async def test_old_and_new_apps_take_turns(ran):
    def version(label, has_mail):
        async def checkout(t):
            labels = []
            for n in range(3):
                labels.append(await t.step(f"work-{n}", ran.step(f"work-{n}", label)))
                await t.wait_for(f"go-{n}", timeout=DAY)
            if has_mail:
                await t.step("mail", ran.step("mail"))
            await t.wait_for("end", timeout=DAY)
            return labels

        return checkout

    old = version("old", has_mail=False)
    new = version("new", has_mail=True)
    flow = await Flow(old).start()
    for n, function in enumerate([new, old, new]):
        flow.deploy(function)
        await flow.resolve(f"go-{n}", True)
    flow.deploy(old)
    await flow.resolve("end", True)
    assert 'the step "mail"' in flow.hold
    flow.deploy(new)
    await flow.session.run_tasks()
    assert (flow.result, ran) == (["old", "new", "old"], ["work-0", "work-1", "work-2", "mail"])


async def test_thirty_days_emit_each_output_once():
    async def checkout(t):
        for day in range(30):
            await t.step(f"remind-{day}", lambda step: t.emit(day))
            await t.sleep(f"day-{day}", DAY)

    flow = await Flow(checkout).start()
    await flow.session.advance(30 * DAY - 60)
    assert flow.session.waits == {("flow", ""): "day-29"}
    await flow.session.advance(120)
    assert flow.result is None
    assert [push.value.get("value") for push in flow.session.pushes] == list(range(30))


async def test_one_handler_cancels_starts_and_resolves(ran):
    async def checkout(t):
        await t.step("charge", ran.step("charge", len(ran)))
        return await t.wait_for("approval", timeout=DAY)

    async def restart(tx):
        tx.resolve(checkout, "approval", "for the old task")
        tx.cancel_task(checkout)
        steps = await tx.steps(checkout)
        tx.start_task(checkout)
        tx.resolve(checkout, "approval", "for the new task")
        return steps["charge"]

    flow = await Flow(checkout).start()
    with pytest.raises(baton.BatonError, match="wait_ended"):
        await flow.call(lambda tx: (tx.cancel_task(checkout), tx.resolve(checkout, "approval", 1)))
    assert await flow.call(restart) == baton.StepOutcome(ok=True, value=0)
    await flow.session.run_tasks()
    assert (flow.result, flow.journal["charge"].value, await flow.steps()) == ("for the new task", 1, {})


async def test_tasks_with_keys_have_their_own_waits():
    async def checkout(t):
        return await t.wait_for("approval", timeout=DAY)

    flow = Flow(checkout)
    await flow.call(lambda tx: [tx.start_task(checkout, key=key) for key in "ab"])
    await flow.call(lambda tx: tx.resolve(checkout, "approval", "yes", key="b"))
    await flow.session.run_tasks()
    assert (flow.outcome, flow.journal["approval"].value) == (baton.Outcome("b", "yes", None), "yes")
    assert flow.session.waits == {("flow", "a"): "approval"}


async def test_each_step_has_its_own_attempts_and_checkpoint_across_a_crash():
    seen = []

    async def checkout(t):
        async def run(step):
            seen.append((t.attempt, t.resume))
            await t.checkpoint(name)
            if len(seen) == 2:
                flow.session.crash()
            raise OSError("no connection")

        for name in "ab":
            with suppress(baton.AppError):
                await t.step(name, run, attempts=3)

    flow = Flow(checkout)
    await flow.start()
    # The attempt that was lost with its app does not count.
    assert seen == [(1, None), (2, "a"), (3, "a"), (4, "a"), (1, None), (2, "b"), (3, "b")]


async def test_time_limit_applies_to_each_step():
    began = asyncio.Queue()

    async def work(step):
        proceed = asyncio.Event()
        began.put_nowait(proceed)
        await proceed.wait()

    async def checkout(t):
        for name in "abc":
            await t.step(name, work)
        try:
            await t.step("endless", work, attempts=1)
        except baton.AppError as error:
            return error.code

    flow = Flow(checkout, timeout=60)
    running = asyncio.create_task(flow.start())
    for _ in "abc":
        proceed = await began.get()
        await flow.session.advance(50)
        proceed.set()
    await began.get()
    await flow.session.advance(61)
    await running
    assert flow.result == "task_lost"
    assert [outcome.ok for outcome in flow.journal.values()] == [True, True, True, False]


async def test_replay_of_waits_needs_no_round_trips():
    async def checkout(t):
        for n in range(100):
            await t.sleep(f"pause-{n}", 1)

    flow = await Flow(checkout).start()
    await flow.session.advance(200)
    assert (flow.result, len(flow.journal)) == (None, 100)
    assert (flow.sent["wait"], flow.sent["steps"]) == (100, 0)


async def test_replay_of_a_long_journal_needs_one_round_trip_for_each_page():
    def text(n):
        return f"{n:03}" * 35_000  # ten fill a page

    async def checkout(t):
        texts = [await t.step(f"part-{n}", lambda step: text(n)) for n in range(35)]
        await t.sleep("pause", 60)
        return texts == [text(n) for n in range(35)]

    flow = await Flow(checkout).start()
    flow.sent.clear()
    await flow.session.advance(60)
    assert (flow.result, flow.sent["steps"], flow.sent["step"], flow.sent["wait"]) == (True, 3, 0, 0)
    assert list(flow.journal) == [*(f"part-{n}" for n in range(35)), "pause"]


async def test_full_journal_holds_the_task():
    async def checkout(t):
        for n in range(20):
            with suppress(Exception):
                await t.step(f"part-{n}", lambda step: "x" * 1_000_000)

    assert "at most 4096 steps" in (await Flow(checkout).start()).hold


def test_end_of_the_event_loop_is_neither_a_result_of_a_step_nor_a_misuse():
    sent = []

    async def start():
        began = asyncio.Event()

        async def swallow(step):
            began.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Future()
            return "half of the work"

        async def checkout(t):
            try:
                await t.step("a", swallow)
            finally:
                await t.step("b", swallow)

        def respond(message):
            sent.append(json.loads(message))
            if len(sent) == 1:
                reply = {"type": "reply", "id": 1, "reply": {"finished": {}, "run": {"step:a": "key"}}}
                asyncio.get_running_loop().call_soon(app.receive, reply)

        s = baton.SessionType("s", ttl=DAY)
        s.task(checkout)
        app = LocalApp(0, [s], respond)
        app.receive({"type": "task", "id": 1, "session": "s:1", "name": "checkout", "attempt": 1, "finished": {}})
        await began.wait()

    asyncio.run(start())
    assert sent[1:] == [{"type": "result", "id": 1, "error": {"code": "handler_error", "message": "CancelledError"}}]
