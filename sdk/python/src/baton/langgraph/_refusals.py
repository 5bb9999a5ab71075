"""The graphs that cannot go on correctly in a later attempt."""

from typing import Any

from langgraph.checkpoint.base import CheckpointTuple
from langgraph.checkpoint.serde.types import TASKS
from langgraph.constants import END
from langgraph.pregel import Pregel

from baton import AppError

from ._messages import Graph
from ._store import COMMAND_TASK

BREAKPOINTS = "a later attempt would pass interrupt_before and interrupt_after unasked: call interrupt() in a node"
STATEFUL_SUBGRAPH = (
    "a subgraph with checkpointer=True would ignore its input in a later attempt:"
    " compile it without that option, and keep its memory in the state of the outer graph"
)
_RETRY_POLICY = (
    "a RetryPolicy would ask answered questions again, and multiply the attempts: remove it."
    " Baton retries a step from its checkpoint, and takes further types of errors in the option retry_on"
)
#: Begins the name of the channel that makes a node run in the next step.
TRIGGER = "branch:to:"


def find_refusal(graph: Graph) -> str | None:
    """Returns why a graph is refused, if it is. LangGraph does not list the subgraphs that tools call."""
    subgraphs: list[Any] = [inner for _, inner in graph.get_subgraphs(recurse=True)]
    if any(getattr(inner, "checkpointer", None) is True for inner in subgraphs):
        return STATEFUL_SUBGRAPH
    for one in [graph, *subgraphs]:
        if getattr(one, "interrupt_before_nodes", None) or getattr(one, "interrupt_after_nodes", None):
            return BREAKPOINTS
        if any(getattr(part, "retry_policy", None) for part in [one, *getattr(one, "nodes", {}).values()]):
            return _RETRY_POLICY
    return None


def find_graph(graph: Graph, ns: str) -> Graph | None:
    """Returns the graph of a namespace, if each subgraph on the way is a node itself. A function may call any graph."""
    for call in ns.split("|") if ns else ():
        node = graph.nodes.get(call.partition(":")[0])
        if not node or not isinstance(node.bound, Pregel):
            return None
        graph = node.bound
    return graph


def check_next_nodes(graph: Graph, saved: CheckpointTuple) -> None:
    """Raises AppError if a checkpoint continues with a node that the graph lacks. LangGraph would skip that node."""
    values = saved.checkpoint["channel_values"]
    writes = [(channel, value) for _, channel, value in saved.pending_writes or ()]
    sends = [*values.get(TASKS, ()), *(value for channel, value in writes if channel == TASKS)]
    channels = [*values, *(channel for channel, _ in writes)]
    names = [send.node for send in sends]
    names += [channel.removeprefix(TRIGGER) for channel in channels if channel.startswith(TRIGGER)]
    for name in names:
        if name != END and name not in graph.nodes:
            raise refuse_change(f"the node {name!r}")


def check_results(graph: Graph, saved: CheckpointTuple) -> None:
    """Raises AppError if a finished node has written a key that the graph lacks. LangGraph would drop that write."""
    for task, channel, _ in saved.pending_writes or ():
        is_reserved = channel.startswith(("__", TRIGGER))
        if task != COMMAND_TASK and not is_reserved and channel not in graph.channels:
            raise refuse_change(f"a saved result for the key {channel!r}")


def refuse_change(part: str) -> AppError:
    return AppError(
        "graph_changed",
        f"the turn must continue with {part}, which is no longer in the graph:"
        " restore it and retry, or begin a new turn with a new input",
        permanent=True,
    )
