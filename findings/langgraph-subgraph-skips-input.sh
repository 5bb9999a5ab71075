#!/bin/bash
# LangGraph 1.1.3 for Python: a subgraph has checkpointer=True, so that it remembers earlier turns.
# In each turn the graph stops before the subgraph, as for an approval, and continues with the input
# None. What does the subgraph get in the second turn?
#
# A user would expect that it gets the second request. The guess before the first run, after reading
# the source, was what was then seen: it does not run, and returns its result of the first turn.
# A graph that continues tells all subgraphs of its first step to continue too. This one has a
# checkpoint from the earlier turn, so it ignores its input. A crash at that point does the same.
# Workaround: stop before an empty node in front of the subgraph.
#
# Needs micromamba, which installs Python and LangGraph. Fails if the second request is answered,
# or if the workaround does not help.
set -e
command -v micromamba >/dev/null || { echo "skipped: micromamba is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -y -q -p "$dir/py" -c conda-forge python=3.11 langgraph=1.1.3 langgraph-checkpoint=4.0.1
"$dir/py/bin/python" - <<'P'
import sys
from typing import TypedDict
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph

class State(TypedDict):
    request: str
    reply: str

config = {"configurable": {"thread_id": "1"}}

def converse(stop):
    inner = StateGraph(State).add_node("work", lambda state: {"reply": "did " + state["request"]}).add_edge(START, "work")
    outer = StateGraph(State).add_sequence([("gate", lambda state: None), ("inner", inner.compile(checkpointer=True))]).add_edge(START, "gate")
    graph = outer.compile(checkpointer=InMemorySaver(), interrupt_before=[stop])
    replies = []
    for request in ["first", "second"]:
        graph.invoke({"request": request}, config)
        replies.append(graph.invoke(None, config)["reply"])
    return replies

direct, gated = converse("inner"), converse("gate")
print("replies:", direct, "- with a node in front:", gated)
sys.exit(direct != ["did first", "did first"] or gated != ["did first", "did second"])
P
