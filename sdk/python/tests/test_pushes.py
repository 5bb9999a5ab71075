import asyncio
from contextlib import aclosing
from itertools import islice

import pytest

import baton
from baton._access import TokenAccess
from baton._cluster import Cluster
from baton._pushes import PushReader
from baton._starts import Starts


def test_pushes_continue_a_snapshot_until_the_close(session):
    session.call("add", 1)
    last_push = session.snapshot("count").last_push
    life, events = last_push.removeprefix("1"), session.pushes(after=last_push)
    text = " a\u2028b\u2029c\x85d\n\ne\r"
    session.call("announce", text)
    assert next(events) == baton.Push("2" + life, "announced", text)
    session.call("add", 1)
    session.destroy()
    assert list(events) == [baton.Push("3" + life, "count", 2)]


def test_gap(session):
    for _ in range(15):  # the history holds 1 MiB
        session.call("announce", "x" * 100_000)
    events = session.pushes(after=0)
    gap = next(events)
    numbers = [int(event.id.partition("-")[0]) for event in [gap, *islice(events, 15 - gap.missed)]]
    assert numbers == list(range(gap.missed, 16))


def test_position_of_an_earlier_session(session):
    session.call("add", 1)
    position = session.snapshot("count").last_push
    session.destroy()
    session.call("add", 1, open=True)
    session.call("add", 1)
    gap, push = islice(session.pushes(after=position), 2)
    assert (gap.missed, push.value) == (0, 1)


def test_unknown_session(connect, session_id):
    with pytest.raises(baton.UnknownSessionError):
        next(connect().session(session_id).pushes())


def test_revocation_ends_the_stream(cluster, connect, session_id):
    name = session_id.removeprefix("counter:")
    session = connect(token=cluster.run("token", "create", name)).session(session_id)
    session.call("add", 1, open=True)
    events = session.pushes(after=0)
    next(events)
    cluster.run("token", "revoke", name)
    with pytest.raises(baton.AccessError):
        next(events)


def test_connection_ends_at_any_byte():
    blocks = [
        b"retry: 300\nid: 4\nevent: position\ndata: {}\n\n",
        ': \nid: 5\ndata: {"value":"é\u2028"}\n\n'.encode(),
        b'id: 6\r\ndata: {"text":"plain"}\r\n\r\n',
        b'id: 7\ndata: {"base64":"/w=="}\n\n',
    ]
    stream = b"".join(blocks)
    for cut in range(len(blocks[0]), len(stream)):
        reader = PushReader(Cluster("http://node", TokenAccess("token"), 1, 1), "/v1/sessions/s", after=None)
        assert "Last-Event-ID" not in reader.begin_connection().headers
        events = [event for i in range(cut) for event in reader.feed(stream[i : i + 1])]
        after = int(reader.begin_connection().headers["Last-Event-ID"])
        events += reader.feed(b"".join(blocks[after - 3 :]))
        assert events == [
            baton.Push("5", None, "é\u2028"),
            baton.Push("6", None, b"plain"),
            baton.Push("7", None, b"\xff"),
        ]


def test_stream_gets_the_push_of_the_next_call(cluster, session_id):
    async def run():
        async with baton.AsyncBackEnd(cluster.urls, cluster.token) as client:
            session = await client.create(id=session_id)
            for count in range(1, 40, 2):
                async with aclosing(session.pushes()) as events:
                    first = asyncio.ensure_future(anext(events))
                    await session.call("add", 1)
                    await session.call("add", 1)
                    assert (await first).value == count

    asyncio.run(run())


def test_request_waits_for_a_stream_of_its_session():
    starts = Starts()
    with starts.add("a", has_position=False) as started, starts.add("b", has_position=True):
        starts.wait("b", 0)
        with pytest.raises(baton.RetryableError):
            starts.wait("a", 0)
        with pytest.raises(baton.RetryableError):
            asyncio.run(starts.wait_async("a", 0))
        started()
        starts.wait("a", 0)
