"""Runs apps under uvicorn."""

import json
import signal
import socket
import sys
import uuid
from pathlib import Path

import httpx
import pytest

import baton

EXAMPLE = Path(__file__).parents[3] / "examples" / "fastapi"


def test_order_is_paid_although_the_server_stops(cluster):
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        cluster.running(
            [sys.executable, "-m", "uvicorn", "main:app", "--fd", str(listener.fileno())],
            cwd=EXAMPLE,
            pass_fds=[listener.fileno()],
        ) as server,
        httpx.Client(
            base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", headers={"X-User": "ada"}, timeout=60
        ) as backend,
    ):
        order = "/orders/" + backend.post("/orders").raise_for_status().json()["id"]

        def add(key):
            return backend.post(f"{order}/items", json={"sku": "tea", "cents": 350}, headers={"Idempotency-Key": key})

        assert [add("first").json(), add("first").json(), add("second").json()] == [1, 1, 2]
        assert backend.get(order, headers={"X-User": "eve"}).status_code == 404
        page = backend.get(order).raise_for_status().json()
        backend.post(f"{order}/payment").raise_for_status()
        assert (add("third").status_code, add("third").json()["code"]) == (409, "not_open")

        with httpx.stream("GET", page["pushes_url"], timeout=60) as stream:  # without credentials, like an EventSource
            events = (
                json.loads(line.removeprefix("data:")) for line in stream.iter_lines() if line.startswith("data:")
            )
            pushes = (event for event in events if "topic" in event)
            assert next(pushes)["value"] == {"attempt": 1, "index": 0, "value": "charging 700 cents"}
            server.terminate()
            server.wait()
            with cluster.running(
                [sys.executable, "-c", "import baton, main; baton.serve(main.order).run()"], cwd=EXAMPLE
            ):
                assert next(pushes) == {"topic": "status", "value": "paid"}  # and no second attempt
                cluster.run("session", "close", "order:ada:" + order.removeprefix("/orders/"))  # it would lack its app


@pytest.mark.parametrize("stop, workers", [(signal.SIGTERM, "1"), (signal.SIGINT, "1"), (signal.SIGTERM, "2")])
def test_app_leaves_while_the_server_waits_for_a_connection(cluster, stop, workers):
    type = uuid.uuid4().hex
    here = Path(__file__).parent
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        cluster.running(
            [sys.executable, "-m", "uvicorn", "web_app:app", "--fd", str(listener.fileno()), "--workers", workers],
            env={"TYPE": type, "VERSION": "1"},
            cwd=here,
            pass_fds=[listener.fileno()],
        ) as old,
        baton.BackEnd(cluster.urls, cluster.token, timeout=60) as backend,
    ):
        session = backend.session(f"{type}:1")
        assert session.call("add", open=True) == 1
        with (
            cluster.running(
                [sys.executable, "-c", "import baton, web_app; baton.serve(web_app.cart).run()"],
                env={"TYPE": type, "VERSION": "2"},
                cwd=here,
            ),
            httpx.stream("GET", f"http://127.0.0.1:{listener.getsockname()[1]}/{session.id}", timeout=60),
        ):
            old.send_signal(stop)
            while session.call("add") == 1:  # the session stays with the old version until that has left
                pass
            assert old.poll() is None
            session.destroy()
        old.wait()


async def test_app_passes_signals_on_and_restores_their_handlers():
    received = []
    former = signal.signal(signal.SIGTERM, handler := lambda number, _: received.append(number))
    try:
        async with baton.serve(baton.SessionType("cart", ttl=3600), nodes="http://127.0.0.1:1", token="none"):
            signal.raise_signal(signal.SIGTERM)
        assert received == [signal.SIGTERM]
        assert signal.getsignal(signal.SIGTERM) is handler
    finally:
        signal.signal(signal.SIGTERM, former)
