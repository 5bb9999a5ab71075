"""Random agents, and what their users do. All follows from a seed."""

import json
import random
from collections import defaultdict
from dataclasses import dataclass, field

from langchain.agents import create_agent, middleware
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, RemoveMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langchain_core.tools import tool
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Send, interrupt


@dataclass
class Script:
    #: The middleware of an agent from create_agent, or None for a graph that is built by hand.
    middleware: list[str] | None
    #: In a graph that is built by hand, each call of a tool is a task of its own. Otherwise one node makes all calls of a step.
    sends: bool
    #: "flat", "subgraph" for a graph as a node, or "called" for a graph that a node calls, and LangGraph does not list.
    nesting: str
    recursion_limit: int
    #: The number of calls that a middleware allows in one run.
    call_limit: int
    history: int | None
    #: Answers go into a Command, and not to Agent.answer.
    commands: bool
    actions: list[tuple]


def make_script(seed):
    chance = random.Random(seed)
    stock = [name for name in MIDDLEWARE if chance.random() < 0.5] if seed % 2 else None
    actions = []
    for turn in range(chance.randint(2, 3)):
        rounds = [_make_round(chance, n, stock) for n in range(chance.choice([0, 1, 1, 2, 4]))]
        actions.append(("say", json.dumps({"turn": turn, "rounds": rounds})))
        actions += [("answer", chance.random()) for _ in range(chance.choice([0, 2, 4, 4]))]
        actions += [
            (kind, chance.random())
            for kind in chance.sample(["mend", "mend", "edit", "fork", "prune", "delete"], 2)
            if chance.random() < 0.6
        ]
    return Script(
        middleware=stock,
        sends=chance.random() < 0.6,
        nesting=chance.choice(["flat", "flat", "subgraph", "called"]),
        recursion_limit=chance.choice([5, 6, 25] if stock is None else [15, 100, 100]),
        call_limit=chance.randint(1, 3),
        history=chance.choice([None, None, 1, 3]),
        commands=chance.random() < 0.4,
        actions=actions,
    )


def _make_round(chance, number, stock):
    """Returns the calls of one step. One that fails is alone, because LangGraph cancels the others wherever they are.

    Each turn has the same orders, and the model may repeat one in the same step or in a later step.
    """
    asks = "tool retries" not in (stock or ())  # a retry within the node would ask again, and only Baton's side fails
    if chance.random() < 0.15:
        args = {"order": f"{number}.bad", "questions": chance.randint(0, asks), "size": 0, "fails": True}
        return [{"id": "call_0" if stock is None else f"call_{chance.random()}", "args": args}]
    calls = []
    for n in range(chance.randint(1, 3)):
        args = {
            "order": f"{chance.choice([0, number])}.{n}",
            "questions": chance.choice([0, 1, 1, 2]) if asks else 0,
            "size": chance.choice([0] * 8 + [3000, 3000, 1_200_000]),
            "fails": False,
        }
        # create_agent takes a call for done if a result has its id.
        id = chance.choice(["call_0", f"call_{n}"]) if stock is None else f"call_{chance.random()}"
        calls.append({"id": id, "args": args})
    if stock is None and not calls[0]["args"]["questions"] and chance.random() < 0.4:
        calls.append(calls[0])
    return calls


@dataclass
class World:
    """The systems beside an agent."""

    #: Returns the idempotency key of an effect.
    make_key: object
    #: Is called after each effect, and before each answer of the model. It may raise an exception.
    disturb: object = lambda: None
    is_broken: bool = True
    #: The number of inputs so far.
    turn: int = 0
    #: The keys under which each order was paid, by turn and order.
    keys: dict = field(default_factory=lambda: defaultdict(set))
    #: The calls that the model makes in each step of this turn.
    rounds: list = field(default_factory=list)
    failures: int = 0


class Model(BaseChatModel):
    #: Gets the messages, and returns the answer.
    reply: object

    @property
    def _llm_type(self):
        return "script"

    def bind_tools(self, tools, **options):
        return self

    def _generate(self, messages, *args, **options):
        return ChatResult(generations=[ChatGeneration(message=self.reply(messages))])

    async def _agenerate(self, messages, *args, **options):
        return self._generate(messages)


_RETRIES = {"retry_on": (ConnectionError,), "on_failure": "error", "max_retries": 1, "initial_delay": 0}

#: LangChain's own middleware.
MIDDLEWARE = {
    "summaries": lambda script: middleware.SummarizationMiddleware(
        Model(reply=lambda _: AIMessage("a summary")), trigger=("messages", 6), keep=("messages", 2)
    ),
    "approvals": lambda script: middleware.HumanInTheLoopMiddleware({"pay": True}),
    "model limit": lambda script: middleware.ModelCallLimitMiddleware(
        run_limit=script.call_limit, thread_limit=8, exit_behavior="error" if script.sends else "end"
    ),
    "tool limit": lambda script: middleware.ToolCallLimitMiddleware(
        run_limit=script.call_limit, exit_behavior="error" if script.commands else "continue"
    ),
    "model retries": lambda script: middleware.ModelRetryMiddleware(**_RETRIES),
    "tool retries": lambda script: middleware.ToolRetryMiddleware(**_RETRIES),
}


def make_graph(script, world):
    @tool
    async def pay(order: str, questions: int, size: int, fails: bool) -> str:
        """Pays for an order."""
        answers = [interrupt(f"{order}?{n}") for n in range(questions)]
        if not any(answer.startswith("no") for answer in answers):
            world.keys[world.turn, order].add(world.make_key("pay", order))
            world.disturb()
        if fails and world.is_broken:
            world.failures += 1
            raise ValueError("the order is invalid")
        return f"{order} {answers} " + random.Random(order).randbytes(size // 2).hex()

    def reply(messages):
        """The text of an answer has its turn and its step, because a summary may replace all earlier messages."""
        world.disturb()
        prefix = f"turn {world.turn}, step "
        done = max([int(one.text.removeprefix(prefix)) for one in messages if one.text.startswith(prefix)], default=0)
        if done >= len(world.rounds):
            return AIMessage(f"done after {len(messages)} messages")
        return AIMessage(f"{prefix}{done + 1}", tool_calls=[{"name": "pay", **call} for call in world.rounds[done]])

    if script.middleware is None:
        graph = _build_by_hand(script, reply, pay)
    else:
        stock = [MIDDLEWARE[name](script) for name in script.middleware]
        graph = create_agent(Model(reply=reply), [pay], middleware=stock)
    graph = graph.with_config(recursion_limit=script.recursion_limit)
    if script.nesting == "flat":
        return graph
    hidden = {"graph": graph}

    async def call(state):
        return await hidden["graph"].ainvoke(state)

    builder = StateGraph(MessagesState).add_node("agent", graph if script.nesting == "subgraph" else call)
    return builder.add_edge(START, "agent").compile().with_config(recursion_limit=script.recursion_limit)


def _build_by_hand(script, reply, pay):
    async def model(state):
        return {"messages": [reply(state["messages"])]}

    def route(state):
        calls = getattr(state["messages"][-1], "tool_calls", None) if state["messages"] else None
        return END if not calls else [Send("tools", [call]) for call in calls] if script.sends else "tools"

    builder = StateGraph(MessagesState).add_node(model).add_node("tools", ToolNode([pay], handle_tool_errors=False))
    return builder.add_edge(START, "model").add_conditional_edges("model", route).add_edge("tools", "model").compile()


def make_answer(question, approves):
    """Returns the answer to a question of the tool, or of HumanInTheLoopMiddleware."""
    if isinstance(question, str):
        return f"{'yes' if approves else 'no'} to {question}"
    return {"decisions": [{"type": "approve" if approves else "reject"} for _ in question["action_requests"]]}


def remove(message):
    return {"messages": [RemoveMessage(message.id)]}
