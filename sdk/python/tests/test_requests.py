import asyncio
import os
import pickle
import re
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import baton
from baton._errors import _CLASS_BY_CODE


def test_open_and_close(connect, session_id):
    client, secret = connect(), secrets.token_bytes(32)
    session = client.create(id=session_id, secret=secret)
    ticket = session.ticket
    assert client.create(id=session_id, secret=secret).ticket == ticket
    with pytest.raises(baton.SessionExistsError):
        client.create(id=session_id)
    assert connect(token=ticket).session(session_id).call("add", 1) == 1

    session.destroy()
    session.destroy()
    with pytest.raises(baton.UnknownSessionError):
        session.call("add", 1)
    assert session.call("add", 5, open=True) == 5


def test_identity(connect, session_id):
    ticket = connect().create(id=session_id, identity="ada").ticket
    with pytest.raises(baton.AccessError, match="another user"):
        connect(token=ticket).session(session_id).query("count")


def test_calls_and_queries(session):
    assert [session.call("add", 2), session.call("add", 2)] == [2, 4]
    assert session.snapshot("count").value == 4
    for value in [None, 0, False, "", "grüße", {"a": [1.5, None]}]:
        assert session.query("echo", value) == value


def test_callers_key(session):
    assert [session.call("add", 1, idempotency_key="order 7") for _ in range(2)] == [1, 1]
    with pytest.raises(baton.KeyReusedError):
        session.call("add", 2, idempotency_key="order 7")


def keys_of(session):
    return baton.Keys(session) if isinstance(session, baton.Session) else session.keys()


def test_keys(connect, session_id):
    keys, key = keys_of(connect().session(f"{session_id}/ü ?#%41")), "a/../b ?#%41"
    keys.put(key, None, open=True)
    assert keys.get(key, "default") is None
    assert keys.get("a/../b ?#A", "default") == "default"
    assert not keys.cas(key, baton.MISSING, 1)
    assert keys.cas(key, None, {"é": 1})
    assert keys.get(key) == {"é": 1}
    assert [keys.delete(key), keys.delete(key)] == [True, False]
    assert keys.cas(key, baton.MISSING, 2**60)
    assert keys.incr(key) == 2**60 + 1


def test_typed_errors(connect, session, session_id):
    with pytest.raises(baton.ApplicationError) as raised:
        session.call("refuse")
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.code, error.app_code, error.message, error.status) == (
        "application_error",
        "sold_out",
        "no tea is left",
        409,
    )

    with pytest.raises(baton.HandlerError, match="a bug"):
        session.call("fail")
    with pytest.raises(baton.InvalidRequestError, match="request_too_large"):
        session.call("announce", "x" * 2**20)
    with pytest.raises(baton.AccessError):
        connect(token="wrong").session(session_id).query("count")


def test_error_codes_exist():
    documented = re.findall(
        r"`(\w+)`", (Path(__file__).parents[3] / "docs" / "reference" / "errors.md").read_text(encoding="utf-8")
    )
    assert set(_CLASS_BY_CODE) <= set(documented)


def test_invalid_arguments(session):
    for arguments in [
        {"idempotency_key": ""},
        {"idempotency_key": "a\nb"},
        {"timeout": 0},
        {"timeout": 601},
        {"input": float("nan")},
    ]:
        with pytest.raises(ValueError):
            session.call("add", **arguments)
    with pytest.raises(ValueError):
        keys_of(session).delete("..")  # would close the session
    assert session.query("count") == 0


def test_settings(cluster, monkeypatch, session_id):
    monkeypatch.setenv("BATON_NODES", " , ".join(cluster.urls) + "/,")
    monkeypatch.setenv("BATON_TOKEN", cluster.token + "\n")
    with baton.BackEnd() as client:
        assert baton.Keys(client.session(session_id)).incr("n", open=True) == 1
    for settings in [
        {"nodes": []},
        {"nodes": "127.0.0.1:7400"},
        {"nodes": "http://host:port"},
        {"token": ""},
        {"token": None},
        {"token": "a\nb"},
    ]:
        with pytest.raises(ValueError):
            baton.BackEnd(**settings)


def test_async_client_serves_one_event_loop_after_another(cluster, session_id):
    client = baton.AsyncBackEnd(cluster.urls[0], cluster.token)
    session = client.session(session_id)

    async def job():
        count = await session.call("add", 1, open=True)
        async with client._connections.borrow() as http:
            response = await http.get(cluster.urls[0] + "/v1/openapi.json")
        return count, response.extensions["network_stream"].get_extra_info("socket")

    async def closing_job():
        async with client:
            result = await job()
        with pytest.raises(RuntimeError, match="closed"):
            await job()
        return result

    counts, sockets = zip(*[asyncio.run(run()) for run in (job, job, closing_job, closing_job, job)])
    assert counts == (1, 2, 3, 4, 5)
    assert [socket.fileno() for socket in sockets] == [-1] * 5  # each loop has closed its connection
    assert len(client._connections._by_loop) == 1


def test_async_client_serves_the_event_loops_of_several_threads(cluster, session_id):
    session = asyncio.run(baton.AsyncBackEnd(cluster.urls, cluster.token).create(id=session_id))

    async def job():
        return [await session.call("add", 1) for _ in range(5)]

    with ThreadPoolExecutor(4) as threads:
        counts = threads.map(lambda _: asyncio.run(job()), range(8))
        assert sorted(count for some in counts for count in some) == list(range(1, 41))


def test_forked_process_has_its_own_connections(cluster, session_id):
    def local_port(client):
        with client._connections.borrow() as http:
            response = http.get(cluster.urls[0] + "/v1/openapi.json")
        return response.extensions["network_stream"].get_extra_info("client_addr")[1]

    with baton.BackEnd(cluster.urls[0], cluster.token) as client:
        session = client.session(session_id)
        session.call("add", 1, open=True)
        pushes = session.pushes(after=0)
        next(pushes)
        parent_port = local_port(client)
        if (child := os.fork()) == 0:
            try:
                separate = local_port(client) != parent_port and session.call("add", 1) == 2 and next(pushes).value == 2
                client.close()
                os._exit(0 if separate else 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert local_port(client) == parent_port
        assert next(pushes).value == 2
