"""Random agents, and what their users do. All follows from a seed."""

import json
import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from langchain_core.messages import AIMessage, RemoveMessage
from langchain_core.tools import tool
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.managed import RemainingSteps
from langgraph.prebuilt import ToolNode
from langgraph.types import RetryPolicy, Send, interrupt


@dataclass
class Script:
    #: Each call of a tool is a task of its own. Otherwise one node makes all calls of a step.
    sends: bool
    #: "flat", "subgraph", or "stateful" for a subgraph with checkpointer=True.
    nesting: str
    recursion_limit: int
    #: The model gives up before it reaches that limit.
    counts_steps: bool
    history: int | None
    #: Answers go into a Command, and not to Agent.answer.
    commands: bool
    actions: list[tuple]
    #: The nodes with a RetryPolicy.
    retried: list[str]


def make_script(seed):
    chance = random.Random(seed)
    actions = []
    for turn in range(chance.randint(2, 3)):
        actions.append(
            (
                "say",
                json.dumps(
                    {
                        "turn": turn,
                        "rounds": [_make_round(chance, f"{turn}.{n}") for n in range(chance.choice([0, 1, 1, 2, 4]))],
                    }
                ),
            )
        )
        actions += [("answer", chance.random()) for _ in range(chance.choice([0, 2, 4, 4]))]
        actions += [
            (kind, chance.random())
            for kind in chance.sample(["mend", "mend", "edit", "fork", "prune", "delete"], 2)
            if chance.random() < 0.6
        ]
    return Script(
        chance.random() < 0.6,
        chance.choice(["flat", "flat", "subgraph", "stateful"]),
        chance.choice([5, 6, 25]),
        chance.random() < 0.4,
        chance.choice([None, None, 1, 3]),
        chance.random() < 0.4,
        actions,
        chance.choice([[], [], ["tools"], ["agent"], ["model", "tools"]]),
    )


def _make_round(chance, name):
    """Returns the calls of one step. One that fails is alone, because LangGraph cancels the others wherever they are."""
    if chance.random() < 0.15:
        return [{"id": "call_0", "args": {"order": name, "questions": chance.randint(0, 1), "size": 0, "fails": True}}]
    calls = []
    for n in range(chance.randint(1, 3)):
        args = {
            "order": f"{name}.{n}",
            "questions": chance.choice([0, 1, 1, 2]),
            "size": chance.choice([0] * 8 + [3000, 3000, 1_200_000]),
            "fails": False,
        }
        calls.append({"id": chance.choice(["call_0", f"call_{n}"]), "args": args})
    if not calls[0]["args"]["questions"] and chance.random() < 0.4:
        calls.append(calls[0])  # the same call twice has two effects
    return calls


@dataclass
class World:
    """The systems beside an agent."""

    #: Is awaited for the idempotency key of an effect.
    make_key: object
    #: Is called after each effect and each answer of the model. It may raise an exception.
    disturb: object = lambda: None
    is_broken: bool = True
    #: The keys under which each order was paid.
    keys: dict = field(default_factory=lambda: defaultdict(set))
    #: The highest number of calls that the model has made for each order.
    calls: Counter = field(default_factory=Counter)
    failures: int = 0


class State(MessagesState):
    remaining: RemainingSteps


def make_graph(script, world):
    @tool
    async def pay(order: str, questions: int, size: int, fails: bool) -> str:
        """Pays for an order."""
        answers = [interrupt(f"{order}?{n}") for n in range(questions)]
        if not any(answer.startswith("no") for answer in answers):
            key = await world.make_key()
            world.keys[order].add(key)
            world.disturb()
        if fails and world.is_broken:
            world.failures += 1
            raise ValueError("the order is invalid")
        return f"{order} {answers} " + random.Random(order).randbytes(size // 2).hex()

    async def model(state: State):
        world.disturb()
        messages = state["messages"]
        asked = max(index for index, message in enumerate(messages) if message.type == "human")
        rounds = json.loads(messages[asked].text)["rounds"][sum(message.type == "ai" for message in messages[asked:]) :]
        if not rounds or (script.counts_steps and state["remaining"] < 3):
            return {"messages": [AIMessage(f"done after {len(messages)} messages")]}
        world.calls |= Counter(call["args"]["order"] for call in rounds[0])
        return {"messages": [AIMessage("", tool_calls=[{"name": "pay", **call} for call in rounds[0]])]}

    def route(state: State):
        calls = getattr(state["messages"][-1], "tool_calls", None) if state["messages"] else None
        return END if not calls else [Send("tools", [call]) for call in calls] if script.sends else "tools"

    policies = dict.fromkeys(script.retried, RetryPolicy(initial_interval=0, jitter=False, retry_on=ConnectionError))
    builder = StateGraph(State).add_node(model, retry_policy=policies.get("model"))
    builder.add_node("tools", ToolNode([pay], handle_tool_errors=False), retry_policy=policies.get("tools"))
    builder.add_edge(START, "model").add_conditional_edges("model", route).add_edge("tools", "model")
    if script.nesting != "flat":
        inner = builder.compile(checkpointer=script.nesting == "stateful" or None)
        builder = (
            StateGraph(MessagesState)
            .add_node("agent", inner, retry_policy=policies.get("agent"))
            .add_edge(START, "agent")
        )
    return builder.compile().with_config(recursion_limit=script.recursion_limit)


def remove(message):
    return {"messages": [RemoveMessage(message.id)]}
