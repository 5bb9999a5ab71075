#!/bin/bash
# LangGraph 1.1.3 for Python: two nodes run in parallel. One pays and finishes; the other waits in
# interrupt(). How often has the first run after the interrupt is answered?
#
# The guess: once, in a subgraph as in the outermost graph, because the checkpointer has its result.
# Seen: once in the outermost graph, and twice in a subgraph. By its source, LangGraph ignores the
# saved results of a step if the config has the key checkpoint_id, which it takes for a replay, and
# the config of a subgraph always has that key. So give such nodes an idempotency key, or keep them
# out of the step that interrupts.
#
# Needs micromamba, which installs Python and LangGraph. Fails unless the counts are 1 and 2.
set -e
command -v micromamba >/dev/null || { echo "skipped: micromamba is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -y -q -p "$dir/py" -c conda-forge python=3.11 langgraph=1.1.3 langgraph-checkpoint=4.0.1
"$dir/py/bin/python" - <<'P'
import operator, sys
from typing import Annotated, TypedDict
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

class State(TypedDict):
    log: Annotated[list, operator.add]

config = {"configurable": {"thread_id": "1"}}

def count_payments(nested):
    payments = []
    builder = StateGraph(State).add_node("pay", lambda _: payments.append(1)).add_node("ask", lambda _: {"log": [interrupt("go on?")]})
    builder.add_edge(START, "pay").add_edge(START, "ask")
    if nested:
        builder = StateGraph(State).add_node("inner", builder.compile()).add_edge(START, "inner")
    graph = builder.compile(checkpointer=InMemorySaver())
    graph.invoke({"log": []}, config)
    assert graph.invoke(Command(resume="yes"), config) == {"log": ["yes"]}
    return len(payments)

counts = count_payments(False), count_payments(True)
print("payments in the outermost graph: %d; in a subgraph: %d" % counts)
sys.exit(counts != (1, 2))
P
