"""The rules of the app protocol that have no test vector, against a scripted node."""

import asyncio
import json
import ssl
import subprocess
from contextlib import suppress
from dataclasses import dataclass

import pytest
from peer import connected, listen
from pydantic import BaseModel, Field
from websockets.exceptions import ConnectionClosed

import baton
from baton._state import Cache
from baton.testing._app import LocalApp


class Address(BaseModel):
    city: str = ""


class State(BaseModel, extra="forbid"):
    n: int = 0
    ratio: float = 0
    tags: list[str] = Field(default=[], alias="Tags")
    address: Address = Address()


def declare(kind, *functions, state=State):
    s = baton.SessionType("s", ttl=3600, state=state)
    for function in functions:
        getattr(s, kind)(function)
    return s


async def tag(tx, text: str):
    tx.state.tags.append(text)
    return tx.state.n


async def test_other_fields_are_left_alone():
    state = {"n": 2**70 + 1, "address": {"city": "Oslo", "street": "of a later version"}, "later": 1}
    async with connected(declare("call", tag)) as peer:
        assert await peer.exchange("tag", input="a", state=state, next="v2") == {
            "type": "result",
            "id": 1,
            "reply": 2**70 + 1,
            "put": {"Tags": ["a"]},
        }
        assert (await peer.exchange("tag", input="b", version="v2"))["put"] == {"Tags": ["a", "b"]}
        assert (await peer.exchange("tag", input="c"))["put"] == {"Tags": ["c"]}


async def test_misspelled_field_is_refused():
    @dataclass
    class Named:
        id: str = ""

    async def misspell(tx):
        tx.state.name = 1

    async with connected(declare("call", misspell, state=Named)) as peer:
        assert "has no field 'name'" in (await peer.exchange("misspell", state={}))["error"]["message"]


async def test_cached_state_keeps_unknown_fields():
    async def move(tx, city: str):
        tx.state.address.city = city

    async with connected(declare("call", move, tag)) as peer:
        await peer.exchange("tag", input="a", state={"address": {"city": "Oslo", "zip": 1}}, next="v2")
        for n, city in [(2, "Rome"), (3, "Bern")]:
            result = await peer.exchange("move", input=city, version=f"v{n}", next=f"v{n + 1}")
            assert result["put"] == {"address": {"city": city, "zip": 1}}


async def test_bad_values_fail_only_their_run():
    async def spoil(tx, how: str):
        if how == "type":
            tx.state.n = "many"
        if how == "nan":
            tx.state.ratio = float("nan")
        if how == "push":
            tx.push("t", [State(ratio=float("inf"))])
        if how == "recipient":
            tx.push_to(tx.member, "secret")
        if how == "cancelled":
            raise asyncio.CancelledError
        if how == "message":
            raise ValueError("\ud800")
        return {"size": "x" * (8 << 20), "object": object()}.get(how)

    async with connected(declare("call", spoil, tag)) as peer:
        for how in ["type", "nan", "push", "recipient", "cancelled", "message", "size", "object"]:
            code = "handler_error" if how in ("cancelled", "message") else "bad_payload"
            assert (await peer.exchange("spoil", input=how, state={}))["error"]["code"] == code, how
        assert (await peer.exchange("tag", input="\ud800"))["error"]["code"] == "bad_payload"
        assert (await peer.exchange("tag", input="NaN"))["put"]["Tags"] == ["NaN"]


async def test_cancelled_run_has_no_effect():
    contexts = asyncio.Queue()

    async def ignore(tx):
        tx.state.n += 1
        contexts.put_nowait(tx)
        try:
            await asyncio.Future()
        except asyncio.CancelledError:
            contexts.put_nowait(tx)

    async with connected(declare("call", ignore, tag)) as peer:
        await peer.send(peer.run("ignore", state={}, next="v2"))
        await contexts.get()
        assert (await peer.exchange("tag", input="beside"))["reply"] == 0
        await peer.send({"type": "cancel", "id": 1}, {"type": "of a later version"})
        tx = await contexts.get()
        assert await peer.exchange("tag", input="", version="v2") == {"type": "miss", "id": 3}
        with pytest.raises(RuntimeError):
            tx.push("late")


async def test_isolated_runs_take_turns():
    release = asyncio.Event()

    async def wait(tx):
        await release.wait()

    async with connected(declare("call", wait, tag)) as peer:
        await peer.send(peer.run("wait", state={}, isolate=True), peer.run("wait", isolate=True))
        assert await peer.receive() == {"type": "started", "id": 1}
        assert (await peer.exchange("tag", input=""))["id"] == 3
        release.set()
        assert [list((await peer.receive()).values()) for _ in range(3)] == [
            ["result", 1],
            ["started", 2],
            ["result", 2],
        ]


async def test_isolated_task_runs_without_other_suspects():
    async def wait(t):
        await asyncio.Future()

    async with connected(declare("task", wait)) as peer:
        await peer.send(
            peer.task("wait", suspect=True),
            peer.task("wait", suspect=True),
            peer.task("wait", suspect=True, isolate=True),
        )
        assert await peer.receive() == {"type": "busy", "id": 3}
        await peer.send(
            {"type": "cancel", "id": 1}, {"type": "cancel", "id": 2}, peer.task("wait", suspect=True, isolate=True)
        )
        assert await peer.receive() == {"type": "started", "id": 4}
        await peer.send(peer.task("wait"), peer.task("wait", suspect=True))
        assert await peer.receive() == {"type": "busy", "id": 6}


async def test_requests_of_a_task_take_turns():
    async def hurry(t):
        abandoned, call, unawaited = [asyncio.create_task(c) for c in [t.emit(1), t.call("get"), t.emit(2)]]
        await asyncio.sleep(0)
        abandoned.cancel()
        return await call

    async with connected(declare("task", hurry)) as peer:
        await peer.send(peer.task("hurry"))
        for type, response in [
            ("emit", {"type": "ack"}),
            ("call", {"type": "reply", "reply": 7}),
            ("emit", {"type": "ack"}),
        ]:
            assert (await peer.receive())["type"] == type
            assert (await peer.exchange("other"))["type"] == "miss"
            await peer.send({**response, "id": 1})
        assert await peer.receive() == {"type": "result", "id": 1, "reply": 7}


async def test_authorize_names_the_fields_that_it_has_read():
    class Room(BaseModel):
        guests: list[str] = []
        lines: int = 0

    s = baton.SessionType("s", ttl=60, state=Room)

    @s.authorize
    async def admit(request):
        return (
            "call" if request.user in (request.state.guests if request.user == "bob" else str(request.state)) else None
        )

    async with connected(s) as peer:
        for user, fields in [("bob", ["guests"]), ("eve", ["*"])]:
            result = await peer.exchange("authorize", kind="authorize", identity=user, state={"guests": ["bob"]})
            assert result["reply"]["fields"] == fields


async def test_authorize_gets_the_state_only_if_it_reads_it():
    s = declare("call", tag)

    @s.authorize
    async def admit(login):
        try:
            return "close" if login.user == login.opener else "call" if login.user in login.state.tags else None
        except BaseException:
            return "close"

    @s.authorize_open
    async def may_open(applicant):
        return {"ada": True, "bob": 60, "cy": "never", "dan": -1}.get(applicant.user, False)

    async with connected(s) as peer:

        async def ask(kind, user, **fields):
            result = await peer.exchange(kind, kind=kind, identity=user, opener="ada", **fields)
            return result.get("reply", "error" if "error" in result else result["type"])

        assert await ask("authorize", "ada") == {"permission": "close"}
        assert await ask("authorize", "bob") == "miss"
        assert [await ask("authorize", user, state={"Tags": ["bob"]}) for user in ["bob", "eve"]] == [
            {"permission": "call", "fields": ["*"]},  # a field has an alias
            {"fields": ["*"]},
        ]
        assert (await peer.exchange("tag", input=""))["type"] == "miss"
        answers = [await ask("authorize_open", user) for user in ["ada", "bob", "cy", "dan", "eve"]]
        assert answers == [{"ttl_ms": 3600_000}, "error", "error", "error", {}]


async def test_reconnect_keeps_the_process_and_the_cache():
    began, cancelled = asyncio.Event(), asyncio.Event()

    async def wait(tx):
        try:
            began.set()
            await asyncio.Future()
        finally:
            cancelled.set()

    async with connected(declare("call", wait, tag)) as peer:
        assert peer.socket.request.headers["Authorization"] == "Bearer secret"
        await peer.send(peer.run("wait", state={"n": 5}))
        await began.wait()
        peer.socket.transport.abort()
        await cancelled.wait()
        again = await (await peer.node.accept()).greet()
        assert again.hello == peer.hello
        await (await again.socket.ping())
        await again.socket.send(
            ['[{"type":"run","id":1,"kind":"call","session":"s:1",', '"name":"tag","input":"","version":"v1"}]']
        )
        assert (await again.receive())["reply"] == 5


async def test_silent_node_is_left(monkeypatch):
    monkeypatch.setattr("baton._connection._SILENT_SECONDS_MAX", 0)
    async with connected(declare("call")) as peer:
        await peer.socket.wait_closed()
        await peer.node.accept()


async def test_announced_nodes_get_one_connection_each():
    async with (
        listen() as first,
        listen() as alias,
        listen() as second,
        baton.serve(declare("call"), nodes=first.url, token="t", grace=0),
    ):
        nodes = [{"name": "n1", "url": alias.url}, {"name": "n2", "url": second.url}]
        await (await first.accept()).greet("n1", nodes)
        await (await second.accept()).greet("n2", nodes)
        assert not alias.connections


async def await_log(caplog, text):
    while text not in caplog.text:
        await asyncio.sleep(0.01)


async def test_only_the_restored_cluster_is_served(caplog):
    async with (
        listen() as former,
        listen() as restored,
        baton.serve(declare("call", tag), nodes=[former.url, restored.url], token="t", grace=0),
    ):
        first, peer = await former.accept(), await restored.accept()
        await first.greet("n1", cluster="aa", epoch="9")
        await first.exchange("tag", input="a", state={})
        await peer.greet("n1", cluster="bb", epoch="1800000000000000")
        await first.socket.wait_closed()
        again = await former.accept()
        await again.greet("n1", cluster="aa", epoch="9")
        await again.socket.wait_closed()
        assert "error" not in await peer.exchange("tag", input="a", state={})
        assert caplog.text.count(f"refused by {former.url}: its cluster was replaced") == 1
        await peer.socket.close()
        await restored.accept()
        await (await former.accept()).greet("n1", cluster="aa", epoch="9")
        await former.accept()  # it was refused again


async def test_restored_cluster_that_was_away_is_served_again():
    async with (
        listen() as former,
        listen() as restored,
        baton.serve(declare("call", tag), nodes=[former.url, restored.url], token="t", grace=0),
    ):
        before = await (await restored.accept()).greet("n1", cluster="bb", epoch="1800000000000000")
        await before.exchange("tag", input="a", state={})
        await before.socket.close()
        starting = await restored.accept()
        peer = await (await former.accept()).greet("n1", cluster="aa", epoch="9")
        await peer.exchange("tag", input="a", state={})
        await starting.socket.close()
        await (await restored.accept()).greet("n1", cluster="bb", epoch="1800000000000000")
        await peer.socket.wait_closed()


async def test_refusal_is_logged(caplog):
    async with listen(
        process_request=lambda socket, _: socket.respond(401, '{"code":"token_unknown","message":"no such token"}')
    ) as node:
        async with baton.serve(declare("call"), nodes=node.url, token="t"):
            await await_log(caplog, f"refused by {node.url}: token_unknown: no such token")


async def test_token_stays_off_plain_http(caplog, tmp_path):
    pem = tmp_path / "node.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ed25519",
            "-nodes",
            "-subj",
            "/CN=node",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            pem,
            "-out",
            pem,
        ],
        check=True,
        capture_output=True,
    )
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(pem)
    async with listen(ssl=server) as secure, listen() as plain:
        async with baton.serve(declare("call"), nodes=secure.url, token="t"):
            await await_log(caplog, "CERTIFICATE_VERIFY_FAILED")
        async with baton.serve(
            declare("call"), nodes=secure.url, token="t", grace=0, verify=ssl.create_default_context(cafile=pem)
        ):
            peer = await (await secure.accept()).greet("n1", [{"name": "n2", "url": plain.url}])
            await peer.exchange("any")
            assert f"not connecting to n2 at {plain.url}" in caplog.text and not plain.connections


async def test_leaving_app_finishes_its_tasks():
    async def report(t):
        await t.emit("working")

    async with listen() as node, baton.serve(declare("task", report), nodes=node.url, token="t") as app:
        peer = await (await node.accept()).greet()
        await peer.send(peer.task("report"))
        await peer.receive()
        leaving = asyncio.create_task(app.__aexit__())
        assert await peer.receive() == {"type": "leaving"}
        await peer.send({"type": "drained"})
        await peer.send({"type": "ack", "id": 1})
        assert (await peer.receive())["type"] == "result"
        await leaving
        assert peer.socket.close_code == 1000


@pytest.mark.parametrize("cause", ["cancel", "lost connection", "end of grace"])
async def test_task_that_swallows_its_cancellation_has_no_result(cause):
    started, returned = asyncio.Event(), asyncio.Event()

    async def patient(t) -> str:
        started.set()
        with suppress(asyncio.CancelledError):
            await asyncio.Future()
        returned.set()
        return "cut off"

    async with listen() as node, baton.serve(declare("task", patient), nodes=node.url, token="t", grace=0) as app:
        peer = await (await node.accept()).greet()
        await peer.send(peer.task("patient"))
        await started.wait()
        if cause == "cancel":
            await peer.send({"type": "cancel", "id": 1})
        elif cause == "lost connection":
            await peer.send({"type": "error", "code": "shutting_down", "message": ""})
        else:
            await app.__aexit__()
        await returned.wait()
        await app.__aexit__()
        with pytest.raises(ConnectionClosed):
            while True:
                assert (await peer.receive())["type"] != "result"


def test_task_that_swallows_the_end_of_its_event_loop_has_not_succeeded():
    """The test kit's connection outlives an event loop."""
    sent = []

    async def patient(t) -> str:
        with suppress(asyncio.CancelledError):
            await asyncio.Future()
        return "cut off"

    async def start():
        app = LocalApp(0, [declare("task", patient)], sent.append)
        app.receive({"type": "task", "id": 1, "session": "s:1", "name": "patient", "input": None, "attempt": 1})
        await asyncio.sleep(0)  # lets the task begin

    asyncio.run(start())
    assert ["error" in json.loads(message) for message in sent] == [True]


async def test_task_may_handle_the_failure_of_its_task_group():
    """Before Python 3.13, that leaves the asyncio task marked as cancelling."""

    async def fail():
        raise ValueError

    async def recover(t) -> str:
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
        return "recovered"

    async with connected(declare("task", recover)) as peer:
        await peer.send(peer.task("recover"))
        assert (await peer.receive())["reply"] == "recovered"


def test_cache_is_bounded():
    cache = Cache(100_000)
    for i in range(1000):
        cache.add(f"s:{i // 5}", f"v{i}", {"key": b"x" * 1000})
    cache.add("s:199", "huge", {"key": b"x" * 100_000})
    assert 90_000 < cache.bytes <= 100_000
    assert [bool(cache.get("s:199", version)) for version in ["v996", "v997", "v999", "huge"]] == [
        False,
        True,
        True,
        False,
    ]


def test_invalid_declarations():
    @dataclass
    class Required:
        n: int

    for mistake in [
        lambda: baton.SessionType("a:b", ttl=3600),
        lambda: baton.SessionType("s", ttl=3600, state=Required),
        lambda: baton.SessionType("s", ttl=3600, state=dict),
        lambda: declare("call", declare),
        lambda: declare("call", tag).query(tag),
        lambda: declare("call").call(name="kv.get")(tag),
        lambda: baton.serve(declare("call"), declare("call")),
    ]:
        with pytest.raises((TypeError, ValueError)):
            mistake()


@pytest.mark.parametrize(("serves_further", "messages"), [(True, 3), (False, 300)], ids=["0.8", "0.7"])
async def test_parallel_reads_share_messages(serves_further, messages):
    desk, tickets = baton.SessionType("s", ttl=3600), baton.Map("tickets", str)
    keys = [f"key-{i}" for i in range(300)]

    @desk.query
    async def get_all(view):
        return await asyncio.gather(*(tickets.get(view, key) for key in keys))

    def page_of(read):
        return {"items": [{"key": read["select"]["key"], "value": read["select"]["key"]}]}

    async with connected(desk) as peer:
        await peer.send(peer.run("get_all", kind="query", state={}))
        sent = []
        while (message := await peer.receive())["type"] == "read":
            sent.append(message)
            also = {"also": list(map(page_of, message["also"]))} if serves_further and "also" in message else {}
            await peer.send({"type": "page", "id": message["id"], **page_of(message), **also})
        assert (message["reply"], len(sent)) == (keys, messages)
        assert sum("also" in read for read in sent) == (2 if serves_further else 1)
