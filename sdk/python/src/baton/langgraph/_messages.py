"""The messages in the state of a graph."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from langchain_core.runnables import RunnableConfig
from langgraph.pregel import Pregel
from langgraph.types import StateSnapshot

from baton import AppError
from baton.adapter import descendants

Graph = Pregel[Any, Any, Any, Any]

# An output has at most 1008 KiB, and a character up to 6 bytes in JSON.
_CHARACTERS_MAX = 100_000
_NO_RESULT = "This call was interrupted. It may or may not have taken effect."


@dataclass(frozen=True)
class Event:
    """What a node or a tool has passed to the writer of `get_stream_writer()`."""

    data: Any


def default_show(item: BaseMessage | Event, node: str | None = None) -> dict[str, Any]:
    """Returns `{id, type, text}` for a message or a token, and `{"type": "custom", "data": ...}` for an Event.

    It cuts a text at 100,000 characters, and then adds `"cut": True`. It conceals a tool's error, which may have the text of
    an exception.
    """
    if isinstance(item, Event):
        return {"type": "custom", "data": item.data}
    has_failed = isinstance(item, ToolMessage) and item.status == "error" and item.text != _NO_RESULT
    text = "The tool has failed." if has_failed else item.text
    shown = {"id": item.id, "type": "ai" if isinstance(item, AIMessage) else item.type, "text": text[:_CHARACTERS_MAX]}
    return {**shown, "cut": True} if len(text) > _CHARACTERS_MAX else shown


def name_node(metadata: dict[str, Any]) -> str:
    """Returns the node that has streamed a message, after the nodes that have called its subgraph: "tools/model"."""
    calls = metadata["langgraph_checkpoint_ns"].split("|")
    return "/".join(call.partition(":")[0] for call in calls if ":" in call)


def mend_text(value: Any) -> Any:
    """Replaces lone surrogates, which a model may send and an output cannot have."""
    if isinstance(value, str):
        return value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    if type(value) in (list, tuple):
        return [mend_text(item) for item in value]
    if type(value) is dict:
        return {mend_text(key): mend_text(item) for key, item in value.items()}
    return value


def find_messages(state: StateSnapshot) -> list[BaseMessage]:
    values = state.values.values() if isinstance(state.values, dict) else [state.values]
    return [
        item
        for value in values
        for item in (value if isinstance(value, list) else [value])
        if isinstance(item, BaseMessage)
    ]


async def read_state(graph: Graph, config: RunnableConfig) -> StateSnapshot:
    """Is aget_state, but leaves out the pending writes if a reducer rejects them. They stay until the thread has a new input."""
    try:
        return await graph.aget_state(config)
    except AppError:
        raise
    except Exception:
        [state] = [state async for state in graph.aget_state_history(config, limit=1)]
        return state


async def read_added(graph: Graph, config: RunnableConfig, base: RunnableConfig | None) -> list[BaseMessage]:
    """Returns the answers and results that a thread has, and an earlier checkpoint has not."""
    state = await graph.aget_state(config, subgraphs=True)
    messages = find_messages(state)
    before = await graph.aget_state(base) if base else None
    known = {message.id for message in find_messages(before)} if before else set()
    if before and not before.created_at:  # it was pruned
        asked = max((index for index, message in enumerate(messages) if message.type == "human"), default=0)
        known = {message.id for message in messages[:asked]}
    return [
        message
        for message in messages + await _read_subgraphs(graph, state)
        if message.type in ("ai", "tool") and message.id not in known
    ]


async def _read_subgraphs(graph: Graph, state: StateSnapshot) -> list[BaseMessage]:
    """Returns the messages in the checkpoints of unfinished subgraphs. Their pending writes do not count: LangGraph runs those nodes again."""
    messages = []
    for inner in [task.state for task in state.tasks if isinstance(task.state, StateSnapshot)]:
        messages += find_messages(await graph.aget_state(inner.config)) + await _read_subgraphs(graph, inner)
    return messages


async def close_tool_calls(graph: Graph, config: RunnableConfig, input: Any) -> Any:
    """Returns a new input with a result for each call of a tool that an unfinished run has left open.

    LangGraph drops the unfinished step, with the results that it has. Providers then reject the thread for good.
    """
    if not isinstance(input, dict) or "messages" not in input:
        return input
    state = await read_state(graph, config)
    if not state.tasks and (state.metadata or {}).get("source") != "update":
        return input
    saved = _list_messages(await graph.aget_state(state.config))
    ids = {message.id for message in saved}
    # A result must not tell of an update to another key of the state, which is dropped.
    whole = [
        task.result for task in state.tasks if isinstance(task.result, dict) and task.result.keys() == {"messages"}
    ]
    calls = {part.tool_call_id for _, part in descendants(whole) if isinstance(part, ToolMessage)}
    results = [
        message
        for message in _list_messages(state)
        if message.id not in ids and isinstance(message, ToolMessage) and message.tool_call_id in calls
    ]
    closing = []
    for id, name in _find_open_calls(saved):
        result = next((result for result in results if result.tool_call_id == id), None)
        if result:
            results.remove(result)
        closing.append(result or ToolMessage(_NO_RESULT, tool_call_id=id, name=name, status="error"))
    new = input["messages"]
    return {**input, "messages": [*closing, *(new if isinstance(new, list) else [new])]} if closing else input


def _list_messages(state: StateSnapshot) -> list[BaseMessage]:
    messages = state.values.get("messages") if isinstance(state.values, dict) else None
    return [message for message in messages if isinstance(message, BaseMessage)] if isinstance(messages, list) else []


def _find_open_calls(messages: Sequence[BaseMessage]) -> list[tuple[str, str]]:
    """Returns the id and the name of each call at the end of the messages that has no result."""
    answered = []
    for message in reversed(messages):
        if isinstance(message, ToolMessage):
            answered.append(message.tool_call_id)
            continue
        calls = []
        for call in message.tool_calls if isinstance(message, AIMessage) else []:
            if call["id"] in answered:
                answered.remove(call["id"] or "")
            else:
                calls.append((call["id"] or "", call["name"]))
        return calls
    return []
