#!/bin/bash
# LangGraph 1.1.3 for Python: a node with a RetryPolicy asks whether to pay, and pays. The payment is
# made, but its reply is lost with a ConnectionError. What does the user get after "yes"?
#
# A user would expect that the retry has the answer. A trial of an application met this, with no guess
# before: the retry asks again, and after "no" the node reports that the payment was declined.
# The node's counter of interrupts is not reset for a retry, and the first answer is dropped with the
# writes of the failed attempt. A later guess, that the second answer would go to the node's next
# question, was wrong.
# Workaround: ask in a node of its own, without a RetryPolicy.
#
# Needs micromamba, which installs Python and LangGraph. Fails if the question is asked only once.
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
from langgraph.types import Command, RetryPolicy, interrupt

class State(TypedDict):
    outcome: str

payments = []

def order(state):
    if interrupt("pay?") != "yes":
        return {"outcome": "declined"}
    payments.append(10)
    if len(payments) == 1:
        raise ConnectionError
    return {"outcome": "paid"}

builder = StateGraph(State).add_node(order, retry_policy=RetryPolicy(initial_interval=0, jitter=False)).add_edge(START, "order")
graph = builder.compile(checkpointer=InMemorySaver())
config = {"configurable": {"thread_id": "1"}}
graph.invoke({"outcome": ""}, config)
asks_again = "__interrupt__" in graph.invoke(Command(resume="yes"), config)
outcome = graph.invoke(Command(resume="no"), config)["outcome"]
print("asks again:", asks_again, "- payments:", payments, "- outcome:", outcome)
sys.exit(not asks_again or payments != [10] or outcome != "declined")
P
