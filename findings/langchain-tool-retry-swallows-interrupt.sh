#!/bin/bash
# LangChain 1.2.13 for Python: a tool asks for an approval with interrupt(), in an agent that has
# ToolRetryMiddleware with its defaults. Does the run stop at the question?
#
# A user would expect so, because an interrupt is no failure of the tool, and LangGraph's own RetryPolicy
# and ToolNode let it pass. The guess, from the middleware's `except Exception`, was that it does not.
# Indeed the tool runs three times, the model is told that it has failed, and nobody is asked.
# Workaround: ask with HumanInTheLoopMiddleware, or pass retry_on with on_failure="error".
#
# Needs micromamba, which installs Python and LangChain. Fails if the question reaches the caller.
set -e
command -v micromamba >/dev/null || { echo "skipped: micromamba is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -y -q -p "$dir/py" -c conda-forge python=3.11 langgraph=1.1.3 langchain=1.2.13
"$dir/py/bin/python" - <<'P'
import sys
from langchain.agents import create_agent
from langchain.agents.middleware import ToolRetryMiddleware
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import interrupt

class Model(GenericFakeChatModel):
    def bind_tools(self, tools, **options):
        return self

def run(middleware):
    runs = []

    @tool
    def refund() -> str:
        """Refunds the order."""
        runs.append(None)
        return interrupt("Refund?")

    model = Model(messages=iter([AIMessage("", tool_calls=[{"name": "refund", "args": {}, "id": "1"}]), "Done."]))
    agent = create_agent(model, [refund], middleware=middleware, checkpointer=InMemorySaver())
    result = agent.invoke({"messages": ["go"]}, {"configurable": {"thread_id": "1"}})
    return len(runs), len(result.get("__interrupt__", ()))

results = [run([]), run([ToolRetryMiddleware()])]
print("runs of the tool and questions - without the middleware:", results[0], "- with it:", results[1])
sys.exit(results != [(1, 1), (3, 0)])
P
