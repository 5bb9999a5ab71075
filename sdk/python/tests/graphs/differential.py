"""Runs random scripts on InMemorySaver, and on Baton's test kit with crashes at random commits, and compares the two.

    python differential.py ROUNDS    # BATON_SEED is the first seed

The intended differences are these, and src/baton/langgraph/DESIGN.md has them too:

1. A transient error of a node is retried. So only the nodes on Baton get such errors.
2. A new input closes the tool calls of an unfinished run. Plain.say does the same.
3. An edit, a pruning and the option `history` delete checkpoints. So a script forks only where Baton still has the checkpoint.
4. An edit runs no edges, and ends an unfinished run. So within a turn a script makes only an edit that fails.
5. An answer to a question that is not open is refused. Baton.answer checks that, and Plain sends none.

The odd seeds have an agent from create_agent, with some of LangChain's middleware for limits, retries, approvals and summaries.
"""

import asyncio
import hashlib
import itertools
import json
import logging
import os
import random
import sys
from typing import Any

from crashes import crash_at
from langchain.agents.middleware.model_call_limit import ModelCallLimitExceededError
from langchain.agents.middleware.tool_call_limit import ToolCallLimitExceededError
from langchain_core.messages import RemoveMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.constants import END
from langgraph.errors import GraphRecursionError
from langgraph.types import Command
from scripts import World, make_answer, make_graph, make_script, remove

import baton
from baton.langgraph import Agent, BatonSaver, _store, idempotency_key
from baton.langgraph._messages import close_tool_calls
from baton.testing import TestSession

CONFIG = {"configurable": {"thread_id": "main"}}


class Plain:
    """The library alone."""

    def __init__(self, script):
        self.script = script
        self.world = World(make_key=lambda *name: None)
        self.graph = make_graph(script, self.world).copy({"checkpointer": InMemorySaver()})
        self.questions = {}
        self.error = None

    async def read(self, function):
        return await function(self.graph)

    async def say(self, text, checkpoint=None):
        config = {"configurable": {"thread_id": "main", "checkpoint_id": checkpoint}} if checkpoint else CONFIG
        await self._run(await close_tool_calls(self.graph, config, {"messages": [text]}), config)

    async def answer(self, answers):
        await self._run(Command(resume={self.questions[question]: answer for question, answer in answers.items()}))

    async def retry(self):
        await self._run(None)

    async def edit(self, message):
        await self.graph.aupdate_state(CONFIG, remove(message), "model" if "model" in self.graph.nodes else "agent")
        await self.graph.aupdate_state(CONFIG, None, END)

    async def prune(self):
        pass

    async def delete(self):
        await self.graph.checkpointer.adelete_thread("main")
        self.questions = {}
        self.error = None

    async def _run(self, input, config=CONFIG):
        self.questions = {}
        self.error = None
        try:
            result = await self.graph.ainvoke(input, config, durability="sync")
            self.questions = {
                json.dumps(interrupt.value): interrupt.id for interrupt in result.get("__interrupt__", ())
            }
        except GraphRecursionError:
            self.error = "recursion_limit"
        except (ValueError, ModelCallLimitExceededError, ToolCallLimitExceededError):
            self.error = "handler_error"
        await settle()


class Baton:
    """An app that loses its process before and after commits, and whose nodes have transient errors."""

    def __init__(self, script, seed):
        self.script = script
        self.seed = seed
        self.chance = random.Random(seed)
        self.actions = itertools.count()
        self.world = World(make_key=idempotency_key, disturb=self._disturb)
        self.crashes = 0
        self.errors_left = 0
        self.questions = {}
        self.error = None
        type = baton.SessionType("agent", ttl=3600)
        self.agent = Agent(type, make_graph(script, self.world), history=script.history)

        @type.call
        async def handle(tx):
            self.result = await self.function(tx)

        @type.task
        async def command(t, answers: dict[str, Any]):
            saver = BatonSaver(t)
            await saver.invoke(make_graph(script, self.world).copy({"checkpointer": saver}), Command(resume=answers))

        @type.done(command)
        async def commanded(tx, outcome):
            tx.push("ended", {"error": outcome.error and outcome.error.code})

        self.command = command
        self.session = TestSession(type)
        crash_at(self.session, self._choose_crash)

    async def read(self, function):
        return await self._call(lambda tx: function(self.agent.graph(tx)))

    async def say(self, text, checkpoint=None):
        await self._call(lambda tx: self.agent.start(tx, {"messages": [text]}, checkpoint=checkpoint))
        if self.chance.random() < 0.2:  # before the graph has its input
            await self._call(self.agent.stop)
            await self._call(self.agent.retry)
        await self._run()

    async def answer(self, answers):
        ids = {self.questions[question]: answer for question, answer in answers.items()}
        if self.script.commands:
            await self._call(
                lambda tx: asyncio.sleep(
                    0, tx.start_task(self.command, {id.partition(".")[0]: answer for id, answer in ids.items()})
                )
            )
        else:  # in one transaction, as LangGraph takes them in one run
            await self._call(lambda tx: self._answer_all(tx, ids))
        await self._run()
        for id in ids:
            try:
                await self._call(lambda tx: self.agent.answer(tx, id, "no, late"))
            except baton.ApplicationError as refusal:
                assert refusal.app_code == "no_question", refusal
            else:
                raise AssertionError("a question has taken a second answer")

    async def retry(self):
        await self._call(self.agent.retry)
        await self._run()

    async def edit(self, message):
        await self._call(lambda tx: self.agent.edit(tx, remove(message)))
        await self._maintain()
        if message.type == "tool":
            assert not any(message.id.encode() in piece for piece in self.session.items(_store.pieces).values()), (
                "the edit has left the message"
            )
            assert len(await self.read(list_checkpoints)) == 1, "the edit has left a checkpoint"

    async def fail_to_edit(self):
        error = self.error
        await self._call(lambda tx: self.agent.edit(tx, {"messages": [RemoveMessage("unknown")]}))
        await self._run()
        assert self.error == "handler_error", self.error
        self.error = error

    async def prune(self):
        await self._call(self.agent.prune)
        await self._maintain()
        assert len({record.ns for record in self.session.items(_store.checkpoints).values()}) <= 2, (
            "finished subgraphs are left"
        )

    async def delete(self):
        await self._call(self.agent.delete)
        await self._run()
        left = [
            key
            for collection in (_store.checkpoints, _store.entries, _store.pieces)
            for key in self.session.items(collection)
        ]
        assert set(left) <= {"commits", "salt"}, left

    async def _answer_all(self, tx, ids):
        *others, last = ids
        for id in others:
            await BatonSaver(tx).answer(id, ids[id])
        await self.agent.answer(tx, last, ids[last])

    async def _call(self, function):
        self.function = function
        await self.session.call("handle")
        return self.result

    async def _maintain(self):
        error = self.error
        await self._run()
        assert self.error is None, f"an edit or a pruning has failed: {self.error}"
        self.error = error

    async def _run(self):
        self.chance = random.Random(f"{self.seed} {next(self.actions)}")
        self.errors_left = holds_left = 2
        self.crashes = 0
        self.world.failures = 0
        await self.session.run_tasks()
        while self.session.holds and holds_left:  # a task whose fifth attempt fails is listed, and ends `run_tasks`
            holds_left -= 1
            await self.session.run_tasks()
        await settle()
        assert self.world.failures <= 1 + self.crashes, "a permanent failure was retried"
        self.error = self.session.pushes[-1].value["error"]
        self.session.pushes.clear()
        status = await self._call(self.agent.status)
        self.questions = {json.dumps(question.value): question.id for question in status.questions}

    def _disturb(self):
        if self.errors_left and self.chance.random() < 0.08:
            self.errors_left -= 1
            raise ConnectionError("the service is down")

    def _choose_crash(self, type):
        if type != "emit" and self.crashes < 4 and self.chance.random() < 0.2:
            self.crashes += 1
            return "after" if self.chance.random() < 0.5 else "before"


async def settle():
    """Waits for the tools that LangGraph leaves running when another tool of their node has stopped."""
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others)


async def list_messages(graph):
    return (await graph.aget_state(CONFIG)).values.get("messages", [])


async def list_checkpoints(graph):
    """Returns the checkpoints of the present branch, the latest first."""
    states = [await graph.aget_state(CONFIG)]
    while states[-1].parent_config and (parent := await graph.aget_state(states[-1].parent_config)).created_at:
        states.append(parent)
    return states


async def observe(side):
    messages = await side.read(list_messages)
    texts = [
        (message.type, message.text[:60], hashlib.sha256(message.text.encode()).hexdigest()[:8]) for message in messages
    ]
    return {
        "messages": texts,
        "questions": sorted(side.questions),
        "error": side.error,
        "paid": sorted(side.world.keys),
    }


async def say(side, text, checkpoint=None):
    side.world.turn += 1
    side.world.rounds = json.loads(text)["rounds"]
    await side.say(text, checkpoint)


async def perform(plain, ours, kind, argument):
    sides = plain, ours
    chance = random.Random(argument)
    if kind == "say":
        for side in sides:
            await say(side, argument)
    elif kind == "answer" and plain.questions:
        questions = chance.sample(sorted(plain.questions), chance.randint(1, len(plain.questions)))
        answers = {question: make_answer(json.loads(question), chance.random() < 0.75) for question in questions}
        for side in sides:
            await side.answer(answers)
    elif kind == "mend" and plain.error:
        for side in sides:
            side.world.is_broken = False
            await side.retry()
            side.world.is_broken = True
    elif kind == "edit" and (plain.questions or plain.error):
        await ours.fail_to_edit()
    elif kind == "edit" and (count := len(await plain.read(list_messages))) > 2:
        index = chance.randrange(1, count - 1)
        for side in sides:
            await side.edit((await side.read(list_messages))[index])
    elif kind == "fork":
        ends = [
            index
            for index, state in enumerate(await ours.read(list_checkpoints))
            if state.created_at and not state.tasks
        ]
        for side in sides if ends else ():
            state = (await side.read(list_checkpoints))[ends[-1]]
            await say(side, '{"rounds": []}', state.config["configurable"]["checkpoint_id"])
    elif kind in ("prune", "delete"):
        for side in sides:
            await getattr(side, kind)()


async def compare(seed):
    script = make_script(seed)
    plain = Plain(script)
    ours = Baton(script, seed)
    for number, (kind, argument) in enumerate(script.actions):
        await perform(plain, ours, kind, argument)
        expected = await observe(plain)
        seen = await observe(ours)
        for name in expected:
            assert seen[name] == expected[name], (
                f"{name} after action {number}, {kind}:\nBaton: {seen[name]}\nplain: {expected[name]}\n{script}"
            )
    ours.session.stop()
    keys = ours.world.keys
    assert all(len(used) == 1 for used in keys.values()), f"an effect has two keys: {dict(keys)}"
    assert len(set().union(*keys.values())) == sum(map(len, keys.values())), "two effects share a key"


def main():
    logging.getLogger("baton").setLevel(logging.CRITICAL)
    first = int(os.environ.get("BATON_SEED", 1))
    rounds = int(sys.argv[1])
    for seed in range(first, first + rounds):
        try:
            asyncio.run(compare(seed))
        except Exception:
            print(f"FAILED: repeat it with BATON_SEED={seed}", flush=True)
            raise
    print(f"ok: {rounds} scripts from the seed {first} agree with InMemorySaver")


if __name__ == "__main__":
    main()
