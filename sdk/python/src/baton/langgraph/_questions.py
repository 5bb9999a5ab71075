"""The open questions of a thread, and their answers.

LangGraph 1.1.3 saves an answer only when the node that has taken it ends, and may use it for the node's next question
too. Here it is saved first, among the pending writes of the node that has asked. So the node gets it in each later run,
and no other question does.
"""

import re
from dataclasses import dataclass
from typing import Any, NamedTuple

from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.types import RESUME

from baton import AppError

from . import _store as store
from ._blobs import Loader, Writer
from ._store import ASKED, GIVEN, RESULT, TAKEN, Record, Writes

# The id of an interrupt, or of a Question.
_ID = re.compile(r"[0-9a-f]{32}(\.\d+)?")
_NONE = object()


@dataclass(frozen=True)
class Question:
    """A call of `interrupt` that waits for its answer."""

    #: Unlike the id of an interrupt, it differs between two questions of one node.
    id: str
    #: The argument of `interrupt`.
    value: Any


class Open(NamedTuple):
    """A question with the node that has asked it."""

    question: Question
    #: Begins the keys of the node's writes.
    prefix: str
    asked: Writes
    answers: list[Any]


class Questions:
    """The questions at one checkpoint of a thread. It reads no values of the graph, so its cost does not grow with the thread."""

    def __init__(self, loader: Loader, serde: SerializerProtocol, record: Record) -> None:
        self.open: list[Open] = []
        #: Some question was asked at this checkpoint.
        self.were_asked = False
        #: The namespace of each task that has asked a question or passed one on, and has not ended.
        self.askers: dict[str, str] = {}
        #: The tasks whose last answer withholds an approval, and that have not ended.
        self.unapproved: set[str] = set()
        #: The last answer of each node that has not ended, by the id of its interrupt.
        self._last_answers: dict[str, Any] = {}
        self._loader = loader
        self._serde = serde
        self._record = record
        self._writes: dict[tuple[str, str], dict[str, dict[str, Writes]]] = {}

    async def read(self) -> "Questions":
        found: dict[str, Open] = {}
        tasks = await self._find_writes(self._record.ns, self._record.id)
        asking = [(task, slots) for task, slots in tasks.items() if ASKED in slots]
        for task, slots in sorted(asking, key=lambda pair: pair[1][ASKED].path):
            self.were_asked = True
            if RESULT in slots:
                continue
            self.askers[task] = self._record.ns
            for interrupt in await self._decode(slots[ASKED]):
                if question := await self._find_open(interrupt.id, *slots[ASKED].askers[interrupt.id]):
                    found[interrupt.id] = question
        self.open = list(found.values())
        return self

    def match(self, resume: Any) -> list[tuple[Open, Any]]:
        """Pairs the `resume` of a Command with the open questions. Raises AppError if it neither answers one nor repeats an answer."""
        if isinstance(resume, dict) and all(isinstance(id, str) and _ID.fullmatch(id) for id in resume):
            ids = [
                (one, one.question.id if one.question.id in resume else one.question.id.partition(".")[0])
                for one in self.open
            ]
            pairs = [(one, resume[id]) for one, id in ids if id in resume]
            is_repeated = any(self._last_answers.get(id, _NONE) == answer for id, answer in resume.items())
        elif len(self.open) > 1:
            raise AppError("several_questions", "several questions are open: answer them by their ids", permanent=True)
        else:
            pairs = [(one, resume) for one in self.open]
            is_repeated = resume in self._last_answers.values()
        if not pairs and not is_repeated:
            raise AppError(
                "no_question",
                "this question is not open. If it has its answer and the run has failed, continue with the input None",
                permanent=True,
            )
        return pairs

    async def save(self, writer: Writer, pairs: list[tuple[Open, Any]]) -> None:
        for one, answer in pairs:
            version = await writer.add(self._serde.dumps_typed([[RESUME, [*one.answers, answer]]]))
            writer.batch.entries[one.prefix + GIVEN] = store.to_entry(version.blob)
            writer.batch.entries[one.prefix + ASKED] = store.to_entry(
                one.asked.model_copy(update={"taken": len(one.answers)})
            )

    async def _find_open(self, id: str, ns: str, checkpoint: str, task: str) -> Open | None:
        slots = (await self._find_writes(ns, checkpoint)).get(task, {})
        if ASKED not in slots or RESULT in slots:
            return None
        self.askers[task] = ns
        taken = await self._decode(slots.get(TAKEN))
        answers = max(taken, await self._decode(slots.get(GIVEN)), key=len)
        asked = slots[ASKED]
        if len(answers) > (asked.taken or 0):
            self._last_answers[id] = answers[-1]
            if _withholds_approval(answers[-1]):
                self.unapproved.add(task)
            return None
        prefix = f"{store.writes_prefix(self._record.thread, ns, checkpoint)}{task}/"
        questions = [
            Question(f"{id}.{len(answers)}", interrupt.value)
            for interrupt in await self._decode(asked)
            if interrupt.id == id
        ]
        return Open(questions[0], prefix, asked, answers) if questions else None

    async def _find_writes(self, ns: str, checkpoint: str) -> dict[str, dict[str, Writes]]:
        if (ns, checkpoint) not in self._writes:
            self._writes[ns, checkpoint] = await store.find_writes(
                self._loader.source, self._record.thread, ns, checkpoint
            )
        return self._writes[ns, checkpoint]

    async def _decode(self, writes: Writes | None) -> list[Any]:
        """Returns the interrupts or the answers in a slot."""
        return as_list((await self._loader.decode(self._serde, self._record.thread, writes))[-1][1]) if writes else []


def _withholds_approval(answer: Any) -> bool:
    """Is true for an answer to LangChain's HumanInTheLoopMiddleware that rejects or edits a call."""
    decisions = answer.get("decisions") if isinstance(answer, dict) else None
    return isinstance(decisions, list) and any(isinstance(d, dict) and d.get("type") != "approve" for d in decisions)


def as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, (list, tuple)) else [value]
