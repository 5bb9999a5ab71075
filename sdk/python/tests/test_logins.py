import uuid

import pytest

import baton


@pytest.fixture
def user():
    return uuid.uuid4().hex


def test_a_login_opens_and_lists_its_session(connect, session_id, user):
    client = connect(token=None, credentials=user)
    session = client.session(session_id)
    assert session.call("add", 5, open=True) == 5
    assert next(session.pushes(after=0)).value == 5
    assert list(client.list("counter")) == [session_id]
    assert list(connect().list("counter", identity=user)) == [session_id]
    with pytest.raises(baton.AccessError):
        connect(token=None, credentials="stranger").session(session_id).query("count")


def test_a_login_does_not_open_its_ended_session_again(connect, session_id, user):
    session = connect(token=None, credentials=user).session(session_id)
    session.call("add", 5, open=True)
    connect().session(session_id).close()
    with pytest.raises(baton.UnknownSessionError):
        session.call("add", 1, open=True)


def test_an_open_token_names_its_user_until_a_revocation(connect, session_id, user):
    back_end = connect()
    session = connect(token=None, credentials=back_end.session(session_id).open_token(identity=user)).session(session_id)
    session.open()
    assert session.call("add", 1) == 1
    assert back_end.session(session_id).revoke(user, duration=60).unreachable == []
    with pytest.raises(baton.AccessError):
        session.call("add", 1)
    assert back_end.revoke(user, duration=60).unreachable == []
