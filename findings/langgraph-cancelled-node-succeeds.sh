#!/bin/bash
# LangGraph 1.1.3 for Python: a node awaits a future that something else has cancelled, so it raises
# CancelledError. How does the run end?
#
# A user would expect an error, in each way to run the graph. A trial of an application met this, with
# no guess before: ainvoke raises the error, but astream with stream_mode="messages" ends without one,
# and the next node has not run. That mode runs the node as a task of its own, and the runner ignores
# a cancelled task. The source of 1.2.11 raises NodeCancelledError instead.
# Workaround: catch CancelledError in the node, and raise another error unless current_task().cancelling().
#
# Needs micromamba, which installs Python and LangGraph. Fails if both ways end alike.
set -e
command -v micromamba >/dev/null || { echo "skipped: micromamba is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -y -q -p "$dir/py" -c conda-forge python=3.11 langgraph=1.1.3 langgraph-checkpoint=4.0.1
"$dir/py/bin/python" - <<'P'
import asyncio
import sys
from langgraph.graph import START, MessagesState, StateGraph

ran = []

async def fetch(state):
    request = asyncio.get_running_loop().create_future()
    request.cancel()
    await request

builder = StateGraph(MessagesState).add_sequence([fetch, ("reply", lambda state: ran.append("reply"))])
graph = builder.add_edge(START, "fetch").compile()

async def stream(input):
    async for _ in graph.astream(input, stream_mode="messages"):
        pass

async def end_of(run):
    try:
        await run({"messages": ["hi"]})
    except asyncio.CancelledError:
        return "CancelledError"
    return "no error"

ends = [asyncio.run(end_of(run)) for run in (graph.ainvoke, stream)]
print("ainvoke:", ends[0], "- astream:", ends[1], "- later nodes that ran:", ran)
sys.exit(ends != ["CancelledError", "no error"] or ran != [])
P
