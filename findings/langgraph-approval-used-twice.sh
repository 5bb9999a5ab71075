#!/bin/bash
# LangGraph 1.1.3 for Python: a node asks two questions with interrupt(). The user says yes to the
# first. While the second is open, the graph is run with the input None, as a worker does that
# recovers a thread after a crash. What happens to the second question?
#
# A user would expect that it stays open. The guess before the first run, after reading the source,
# was what was then seen: it gets the first answer, and the node goes on. Command(resume=…) is saved
# as a pending write of the checkpoint. The node that takes it removes it only in memory, so the
# next run loads it again.
# Workaround: resume by id, with Command(resume={interrupt.id: answer}), which is not saved that way.
#
# Needs micromamba, which installs Python and LangGraph. Fails if the second question stays open,
# or if the workaround does not keep it open.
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

def ask(state):
    return {"log": [(question, interrupt(question)) for question in ["read the file?", "delete the file?"]]}

def recover(answer):
    graph = StateGraph(State).add_node(ask).add_edge(START, "ask").compile(checkpointer=InMemorySaver())
    [first] = graph.invoke({"log": []}, config)["__interrupt__"]
    [second] = graph.invoke(Command(resume=answer(first)), config)["__interrupt__"]
    assert second.value == "delete the file?"
    return graph.invoke(None, config)["log"]

plain, by_id = recover(lambda _: "yes"), recover(lambda first: {first.id: "yes"})
print("answers after one yes:", plain, "- after one yes by id:", by_id)
sys.exit(len(plain) != 2 or by_id != [])
P
