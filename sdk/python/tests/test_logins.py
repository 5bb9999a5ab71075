import uuid

import pytest

import baton
from baton._access import UserAccess
from baton._cluster import Cluster
from baton._pushes import PushReader


@pytest.fixture
def user():
    return uuid.uuid4().hex


def test_a_login_opens_and_lists_its_session(connect, session_id, user):
    client = connect(credentials=user)
    session = client.session(session_id)
    assert session.call("add", 5, open=True) == 5
    assert next(session.pushes(after=0)).value == 5
    assert list(client.list("counter")) == [session_id]
    assert list(connect().list("counter", identity=user)) == [session_id]
    with pytest.raises(baton.AccessError):
        connect(credentials="unauthorized").session(session_id).query("count")


def test_a_login_lists_its_tag(connect, session_id, user):
    client, tag = connect(credentials=user), f"user:{user}"
    client.session(session_id).call("publish", 7, open=True)
    listed = baton.ListedSession(session_id, 7, {"order": 7})
    assert list(client.list("counter", tag=tag, opened_by="user")) == [listed]
    assert list(connect().list("counter", tag=tag, after=listed)) == []
    with pytest.raises(baton.AccessError):
        list(connect(credentials="unauthorized").list("counter", tag=tag))


def test_a_login_does_not_open_its_ended_session_again(connect, session_id, user):
    session = connect(credentials=user).session(session_id)
    session.call("add", 5, open=True)
    connect().session(session_id).destroy()
    with pytest.raises(baton.UnknownSessionError):
        session.call("add", 1, open=True)


def test_an_open_token_names_its_user_until_a_revocation(connect, session_id, user):
    back_end = connect()
    session = connect(credentials=back_end.session(session_id).open_token(identity=user)).create(id=session_id)
    assert session.call("add", 1) == 1
    assert back_end.session(session_id).revoke(user, duration=60).unreachable == []
    with pytest.raises(baton.AccessError):
        session.call("add", 1)
    assert back_end.revoke(user, duration=60).unreachable == []


@pytest.mark.parametrize("cookie", [None, ""])
def test_a_user_without_credentials_is_not_the_back_end(connect, cluster, monkeypatch, session_id, cookie):
    connect().create(id=session_id)
    monkeypatch.setenv("BATON_TOKEN", cluster.token)
    monkeypatch.setenv("BATON_NODES", cluster.urls[0])
    with pytest.raises(baton.AccessError):
        connect(credentials=cookie).session(session_id).query("count")
    with pytest.raises(ValueError, match="BackEnd"):
        baton.Client(credentials=cookie)


@pytest.mark.parametrize("missing", [None, ""])
def test_a_missing_value_lifts_no_restriction(connect, session_id, missing):
    back_end = connect()
    session = back_end.session(session_id)
    for request in [
        lambda: list(back_end.list("counter", identity=missing)),
        lambda: list(back_end.list("counter", tag=missing)),
        lambda: back_end.create(id=session_id, identity=missing),
        lambda: session.open_token(identity=missing),
        lambda: session.open_token(identity="ada", permission=missing),
    ]:
        with pytest.raises(ValueError, match="is empty"):
            request()


def test_credentials_are_renewed_and_keep_their_user(connect, session_id, user):
    back_end = connect().session(session_id)
    name = uuid.uuid4().hex
    answers = [OSError("the issuer is down"), None, user, user, name, user]

    def credentials():
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    def drop_token():
        """Replaces the client's token by one that nodes refuse."""
        access = client._target._cluster.access if hasattr(type(client), "_adapt") else client._cluster.access
        access._token = "x" * 300

    client = connect(credentials=credentials)
    session = client.session(session_id)
    assert session.call("add", 1, open=True) == 1
    drop_token()
    assert next(session.pushes(after=0)).value == 1
    drop_token()
    for handle in [session, client.session(f"{session_id}:other")]:
        with pytest.raises(baton.AccessError) as refusal:
            handle.call("add", 1, open=True)
        assert refusal.value.code == "logged_out"
    assert (back_end.query("count"), answers) == (1, [user])


def test_pushes_go_on_with_a_new_token():
    access = UserAccess(iter(["first", "second"]).__next__)
    reader = PushReader(Cluster("http://node", access, 1, 1), "/v1/sessions/s", after=None)
    access.authorize(reader.begin_connection())
    with pytest.raises(baton.AccessError) as end:
        list(
            reader.feed(b'id: 7-a-b\ndata: {"value":1}\n\nevent: end\ndata: {"code":"token_expired","message":""}\n\n')
        )
    assert reader.end_connection(end.value) == 0
    access.authorize(request := reader.begin_connection())
    assert (request.headers["Baton-Credentials"], request.headers["Last-Event-ID"]) == ("second", "7-a-b")


def test_a_deleted_generated_id_never_returns(connect, user):
    created = connect(credentials=user).create("counter")
    assert created.id.startswith("counter:~") and created.ticket is None
    assert created.call("add", 1) == 1
    connect().session(created.id).destroy()
    for client in [connect(credentials=user), connect()]:
        with pytest.raises(baton.UnknownSessionError):
            client.session(created.id).call("add", 1, open=True)
