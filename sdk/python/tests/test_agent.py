"""A LangGraph agent on real nodes."""

import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from agent import join_outputs, streamed

import baton


class Chat:
    def __init__(self, session):
        self.session, self.pushes, self.outputs = session, session.pushes(after=0), []

    def ask(self, text, **fields):
        self.outputs = []
        self.session.call("ask", {"text": text, **fields})

    def follow(self, until=lambda: False):
        """Returns the streamed text when the turn has ended, or a condition holds."""
        while not until() and (push := next(self.pushes)).topic == "answer":
            self.outputs.append(push.value)
        assert until() or push.value is None
        return join_outputs(self.outputs)

    def converse(self, text, **fields):
        self.ask(text, **fields)
        return self.follow()


@pytest.fixture
def start_agent(cluster, tmp_path):
    with ExitStack() as stack:
        env = {"HOLD": tmp_path / "hold", "EFFECTS": tmp_path / "effects"}
        yield lambda: stack.enter_context(cluster.running([sys.executable, Path(__file__).with_name("agent.py")], env))


@pytest.fixture
def chat(cluster, start_agent, request):
    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        agent = start_agent()
        chat = Chat(client.create(id=f"chat:{request.node.originalname}"))
        chat.agent = agent
        yield chat
        chat.session.destroy()


@contextmanager
def held(tmp_path):
    """Stops the model in the middle of the message that follows a tool."""
    (tmp_path / "hold").touch()
    yield
    (tmp_path / "hold").unlink()


def test_streams_through_kills(cluster, chat, start_agent, tmp_path):
    def await_the_middle(attempt):
        chat.follow(
            lambda: (
                chat.outputs
                and chat.outputs[-1]["attempt"] >= attempt
                and join_outputs(chat.outputs).endswith("Echo|of|yes|")
            )
        )

    chat.converse("ask twice")
    chat.converse("yes", resumes=True)
    assert chat.session.query("show")["questions"] == ["second?"]
    with ExitStack() as stack:
        with held(tmp_path):
            chat.ask("please", resumes=True)
            await_the_middle(1)
            chat.agent.kill()
            start_agent()
            await_the_middle(2)
            stack.enter_context(cluster.killed(cluster.owner(chat.session.id)))
            await_the_middle(chat.outputs[-1]["attempt"] + 1)
        assert chat.follow() == "yes please" + streamed("yes please")
    assert chat.session.query("show")["messages"] == [
        "ask twice",
        streamed("ask twice"),
        "yes please",
        streamed("yes please"),
    ]
    assert (tmp_path / "effects").read_text() == "ask twice\n"


def test_long_thread_and_its_fork(chat):
    def exchanges(texts):
        return [message for text in texts for message in (text, streamed(text))]

    texts = [f"turn {i}" for i in range(200)]
    for text in texts:
        assert chat.converse(text) == streamed(text)
        if text == "turn 99":
            middle = chat.session.query("show")["checkpoint"]
    trunk = chat.session.query("show")
    assert trunk["messages"] == exchanges(texts)

    chat.converse("branch 0", fork=middle)
    chat.converse("branch 1")
    branch = chat.session.query("show")
    assert branch["messages"] == exchanges([*texts[:100], "branch 0", "branch 1"])
    assert chat.session.query("show", trunk["checkpoint"]) == trunk
    chat.converse("trunk again", fork=trunk["checkpoint"])
    assert chat.session.query("show")["messages"] == exchanges([*texts, "trunk again"])
    assert chat.session.query("show", branch["checkpoint"]) == branch


def test_large_result_of_a_tool(chat):
    chat.converse("fetch")
    chat.converse("thanks")
    assert chat.session.query("show")["characters"] > 3_000_000


def test_agent_through_a_kill_a_large_result_and_a_deletion(chat, cluster, start_agent, tmp_path):
    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        session = client.create(id="turns:1")
        pushes = session.pushes(after=0)

        def perform(method, *arguments):
            return session.call("perform", [method, arguments])

        def await_end():
            assert next(push.value for push in pushes if push.topic == "ended")["error"] is None

        perform("start", {"messages": ["ask twice"]})
        await_end()
        perform("answer", perform("status")["questions"][0]["id"], "yes")
        await_end()
        with held(tmp_path):
            perform("answer", perform("status")["questions"][0]["id"], "please")
            next(push for push in pushes if push.value.get("value", {}).get("text") == "yes|")
            chat.agent.kill()
            start_agent()
        await_end()
        perform("start", {"messages": ["fetch"]})
        await_end()
        texts = [message["text"][:10] for message in session.query("read")]
        assert texts == [
            "ask twice",
            "Echo|of|as",
            "yes please",
            "Echo|of|ye",
            "fetch",
            "Echo|of|fe",
            "y" * 10,
            "Echo|of|yy",
        ]
        assert (tmp_path / "effects").read_text() == "ask twice\nfetch\n"
        perform("delete")
        await_end()
        assert session.query("read") == []
        session.destroy()
