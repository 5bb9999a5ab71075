"""What the attempts of a task know of each other."""

import dataclasses
from typing import Any

from ._store import digest


@dataclasses.dataclass
class Run:
    """A task's run of a graph. It is stored with the writes that advance it. The former release rejects new fields."""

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
        #: The checkpoints that this attempt has saved.
        self.checkpoints: set[str] = set()
        #: The outermost graph has asked a question since its last checkpoint.
        self.is_asking = False
        self._stored = dataclasses.asdict(run) if is_repeated else None

    def save(self, entries: dict[str, Any], **stages: Any) -> None:
        """Adds the run to the entries of a batch if it has changed."""
        self.run = dataclasses.replace(self.run, **stages)
        entry = dataclasses.asdict(self.run)
        if entry != self._stored:
            self._stored = entries[self.key] = entry


def run_key(thread: str, task: str, number: int) -> str:
    """Returns the key of a task's first, second, ... run. `task` is its idempotency key."""
    return f"{digest(thread)}/run/{digest(f'{task} {number}')}"


class StepLimit(int):
    """A recursion_limit of which earlier attempts have used a part.

    Right after LangGraph has loaded a checkpoint, it computes its last step as `step + limit + 1`. Only that sum may shrink:
    subgraphs inherit the limit, and LangGraph rejects one below 1.
    """

    used = 0

    def __radd__(self, step: int) -> int:
        used = self.used
        self.used = 0
        return step + int(self) - used
