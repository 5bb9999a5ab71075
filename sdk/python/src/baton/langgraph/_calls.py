"""The subgraphs, tasks and questions of one node, through its retries.

LangGraph saves each under a number, which is its position among the calls of the node. A retry may make other calls
than the failed run, so a position says nothing there. A call keeps its number only if it equals an earlier one that
has not finished, or whose answer it needs. Any other gets a new number, and so runs anew.

After a crash or an answer the node counts from 0 again, and must find the calls of its last run. So each position
whose number has changed is saved among the pending writes of the node's graph.
"""

import secrets
import weakref
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple
from uuid import uuid4

from baton import PermanentError

from ._fingerprint import Opaque, fingerprint

if TYPE_CHECKING:
    from ._scopes import Scope

#: The key of a Call in the config of its subgraph or task. LangGraph hides keys with this prefix.
CALL = "__pregel_baton_call"
_MOVES = "__baton_moves"

Kind = Literal["subgraph", "task", "question"]


@dataclass
class Call:
    """A call of a subgraph, of a task or of `interrupt`."""

    kind: Kind
    scope: "Scope"
    #: Stands for the names of the callee and for the input.
    signature: str
    #: Tells callees with the same names apart, within this process.
    callee: Any = None
    #: It is a subgraph with checkpointer=True.
    is_stateful: bool = False
    #: Why the signature may differ in another process.
    opaque: Opaque | None = None
    #: Is unique within a run, and the same in each run that makes this call.
    id: str = ""
    #: The keys within the call derive from this. A subgraph saves it, because it ignores its input when it resumes.
    origin: str = ""
    number: int = 0
    #: It has the number of an earlier call.
    continues: bool = False
    #: An earlier call had this id, but another object as its callee.
    is_ambiguous: bool = False
    has_finished: bool = False
    #: The fingerprints of a subgraph's state, by checkpoint.
    states: dict[str, str] = field(default_factory=dict)


class _Move(NamedTuple):
    number: int
    #: The number belongs to a failed run, and only the call with this id may have it.
    only_for: str = ""


class Calls:
    """Gives numbers to the calls of a node."""

    def __init__(self, ns: str) -> None:
        #: LangGraph's list of the node's answers.
        self.answers: list[Any] = []
        self._ns = ns
        self._loop: Callable[[], Any] = lambda: None
        self._by_id: dict[str, Call] = {}
        self._by_position: dict[tuple[Kind, int], Call] = {}
        self._used: set[tuple[Kind, int]] = set()
        self._moves: dict[tuple[Kind, int], _Move] = {}
        #: The numbers that any move has had.
        self._moved: set[tuple[Kind, int]] = set()
        self._writes = 0

    def attach(self, loop: Any) -> None:
        """Sets LangGraph's loop that runs the node."""
        self._loop = weakref.ref(loop)

    def add(self, call: Call) -> None:
        scope = call.scope
        scope.check_not_replaced()
        if not self._by_id:
            self._load()
        name = fingerprint([scope.node.place, str(scope.call), call.kind, call.signature])
        call.id = call.origin = f"{name}.{scope.draw(name)}"
        position = scope.draw(call.kind)
        if earlier := self._by_id.get(call.id):
            call.origin = earlier.origin
            call.is_ambiguous = earlier.is_ambiguous or earlier.callee != call.callee
            call.continues = earlier.callee == call.callee and (call.is_stateful or not earlier.has_finished)
        call.number = earlier.number if earlier and call.continues else self._find_number(call, position)
        self._used.add((call.kind, call.number))
        self._by_id[call.id] = self._by_position[call.kind, position] = call
        if scope.is_retry or self._moves:
            self._save()

    def _find_number(self, call: Call, position: int) -> int:
        move = self._moves.get((call.kind, position))
        number = move.number if move else position
        is_free = move.only_for in ("", call.id) if move else (call.kind, number) not in self._moved
        if is_free and (call.kind, number) not in self._used:
            return number
        if call.is_stateful:
            raise PermanentError(
                "a retry cannot call a subgraph with checkpointer=True in place of another call, or with another input:"
                " make the same calls in each run, or loop with an edge"
            )
        return len(self.answers) if call.kind == "question" else (1 << 60) + secrets.randbits(60)

    def _load(self) -> None:
        writes = [
            value
            for _, channel, value in self._loop().checkpoint_pending_writes
            if channel == _MOVES and value[0] == self._ns
        ]
        for _, _, moves in sorted(writes, key=lambda value: value[1]):
            self._apply(moves)

    def _save(self) -> None:
        moves = []
        for (kind, position), call in self._by_position.items():
            move = _Move(call.number, call.id if call.scope.is_replaced else "")
            if move != self._moves.get((kind, position), _Move(position)):
                moves.append([kind, position, *move])
        if moves:
            self._loop().put_writes(str(uuid4()), [(_MOVES, [self._ns, self._writes, moves])])
            self._apply(moves)

    def _apply(self, moves: list[list[Any]]) -> None:
        self._writes += 1
        for kind, position, number, only_for in moves:
            self._moves[kind, position] = _Move(number, only_for)
            self._moved.add((kind, number))
