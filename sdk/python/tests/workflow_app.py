"""Workflows for test_workflows_on_nodes.py. Each run of a step appends its session, name and key to the file EFFECTS."""

import functools
import os
from dataclasses import dataclass, field

import baton

ROUNDS = 6
TIMEOUT = 0.3


@dataclass
class Poll:
    #: What the task has seen in each round: an answer, or None.
    seen: list[int | None] = field(default_factory=list)


poll = baton.SessionType("poll", ttl=3600, state=Poll)


def note(session: str, name: str, step: baton.Step) -> None:
    with open(os.environ["EFFECTS"], "a") as effects:
        effects.write(f"{session} {name} {step.idempotency_key}\n")


@poll.call(internal=True)
async def record(tx: baton.Tx[Poll], answer: int | None) -> None:
    tx.state.seen.append(answer)
    tx.push("round", len(tx.state.seen))


@poll.task
async def ask(t: baton.Task[Poll]) -> None:
    for n in range(ROUNDS):
        await t.step(f"ask-{n}", functools.partial(note, t.session, f"ask-{n}"))
        answer = await t.wait_for(f"answer-{n}", int, timeout=TIMEOUT)
        await t.commit(f"record-{n}", record, answer)


@poll.task
async def gather(t: baton.Task[Poll]) -> int:
    """Its replay gets a reply that is larger than any message of an app."""
    parts = await t.all({f"part-{n}": lambda step: "x" * 1_000_000 for n in range(12)})
    await t.sleep("pause", 0)
    return sum(map(len, parts))


@poll.done(ask)
@poll.done(gather)
async def done(tx: baton.Tx[Poll], outcome: baton.Outcome[int | None]) -> None:
    tx.push("done", {"error": outcome.error, "result": outcome.result, "seen": tx.state.seen})


@poll.call
async def start(tx: baton.Tx[Poll], task: str) -> None:
    tx.start_task({"ask": ask, "gather": gather}[task])
    tx.push("round", 0)


@poll.call
async def answer(tx: baton.Tx[Poll], n: int) -> None:
    tx.resolve(ask, f"answer-{n}", n)


if __name__ == "__main__":
    baton.serve(poll).run()
