"""Runs examples/fastapi under uvicorn, with examples/agent-ts as its app."""

import json
import socket
import sys
from pathlib import Path

import httpx
import pytest

EXAMPLES = Path(__file__).parents[3] / "examples"


@pytest.fixture
def backend(cluster):
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        cluster.running(["env", "OPENAI_API_KEY=", "OPENAI_BASE_URL=", "node", "--import", "tsx", "main.ts"], cwd=EXAMPLES / "agent-ts"),
        cluster.running([sys.executable, "-m", "uvicorn", "main:app", "--fd", str(listener.fileno())],
                        cwd=EXAMPLES / "fastapi", pass_fds=[listener.fileno()]),
        httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", headers={"X-User": "ada"}, timeout=60) as client,
    ):
        yield client


def test_chat(backend, cluster):
    chat = "/chats/" + backend.post("/chats").raise_for_status().json()["id"]

    def send(key):
        return backend.post(f"{chat}/messages", json={"text": "Write an email"}, headers={"Idempotency-Key": key})

    page = backend.get(chat).raise_for_status().json()
    assert [send("first").status_code, send("first").status_code] == [204, 204]
    refused = send("second")
    assert (refused.status_code, refused.json()["code"]) == (409, "not_now")

    answer = ""
    with httpx.stream("GET", page["pushes_url"], timeout=60) as stream:  # without credentials, like an EventSource
        for line in stream.iter_lines():
            push = json.loads(line.removeprefix("data:")) if line.startswith("data:") else {}
            if push.get("topic") == "answer":
                answer += push["value"]["value"]
            if push == {"topic": "changed", "value": "approval"}:
                break
    assert answer == "May I send this?"
    assert [message["role"] for message in backend.get(chat).json()["chat"]["messages"]] == ["user", "assistant"]
    assert backend.get(chat, headers={"X-User": "eve"}).status_code == 404
    cluster.run("session", "close", "chat:ada:" + chat.removeprefix("/chats/"))  # it would lack its app
