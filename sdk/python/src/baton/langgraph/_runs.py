"""What the attempts of a task know of each other."""

import dataclasses
from typing import Any

from langchain_core.runnables import RunnableConfig
from langgraph.errors import GraphRecursionError

from ._store import digest


@dataclasses.dataclass
class Run:
    """A task's run of a graph. It is stored with the writes that advance it."""

    #: The checkpoint from which it has begun, or "".
    base: str
    #: The ids of the messages that an interrupted step had added to the base by then.
    earlier: list[str] = dataclasses.field(default_factory=list)
    #: The updates of its Command are saved.
    updated: bool = False
    #: The answers in its Command are saved.
    resumed: bool = False
    #: It has saved a checkpoint of the outermost graph.
    advanced: bool = False


class Progress:
    """A Run within one attempt."""

    def __init__(self, key: str, run: Run, *, is_repeated: bool) -> None:
        self.key = key
        self.run = run
        #: An earlier attempt has saved something.
        self.is_repeated = is_repeated
        #: The number of checkpoints that the run has saved for the present call of a graph, by namespace.
        self.steps: dict[str, int] = {}
        #: The latest value of each untracked counter, by namespace.
        self.counters: dict[str, dict[str, Any]] = {}
        #: The outermost graph has asked a question since its last checkpoint.
        self.is_asking = False
        self._stored = dataclasses.asdict(run) if is_repeated else None

    def save(self, entries: dict[str, Any], **stages: Any) -> None:
        """Adds the run to the entries of a batch if it has changed."""
        self.run = dataclasses.replace(self.run, **stages)
        entry = dataclasses.asdict(self.run)
        if entry != self._stored:
            self._stored = entries[self.key] = entry

    def check_steps(self, steps: int, config: RunnableConfig) -> None:
        """Raises GraphRecursionError where LangGraph would have, had it counted the steps of the earlier attempts."""
        limit = config.get("recursion_limit")
        if self.is_repeated and limit and steps > limit + 1:  # the input takes one more checkpoint
            raise GraphRecursionError(f"the attempts of this run have together reached its recursion_limit of {limit}")


def run_key(thread: str, task: str, number: int) -> str:
    """Returns the key of a task's first, second, ... run. `task` is its idempotency key."""
    return f"{digest(thread)}/run/{digest(f'{task} {number}')}"
