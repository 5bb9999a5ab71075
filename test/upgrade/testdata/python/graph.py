"""The graph of the guides: it drafts a mail, and sends the mail after an approval."""

from langchain_core.messages import AIMessage
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import interrupt


async def draft(state: MessagesState) -> MessagesState:
    return {"messages": [AIMessage(f"draft {state['messages'][-1].text}")]}


async def send(state: MessagesState) -> MessagesState:
    answer = interrupt(f"send {state['messages'][-1].text}?")
    return {"messages": [AIMessage(f"sent with {answer}")]}


builder = StateGraph(MessagesState).add_sequence([draft, send]).add_edge(START, "draft")
