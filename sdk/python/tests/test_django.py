"""What only the store for Django has. test/logins has the rules that all stores share."""

import asyncio
import uuid
from collections import Counter

import django
import pytest
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signing import JSONSerializer
from django.http import HttpResponse
from django.test import RequestFactory, override_settings

import baton
from baton._logins import LoginOperations
from baton.django import (
    LoginEndedError,
    SessionMiddleware,
    SessionStore,
    SourceError,
    clear_former,
    end_logins,
    import_logins,
    list_logins,
    move_back,
    watch,
)
from baton.django._sources import FormerSession, Source

settings.configure(SECRET_KEY="test", SESSION_ENGINE="baton.django", INSTALLED_APPS=["django.contrib.sessions"])
django.setup()


@pytest.fixture
def site(cluster):
    """The setting BATON_LOGINS of a new site."""
    with baton.BackEnd(cluster.urls, cluster.token) as client:
        options = {"SITE": uuid.uuid4().hex, "CLIENT": client, "USER": lambda session: session.get("user")}
        with override_settings(BATON_LOGINS=options):
            yield options


@pytest.fixture
def visit(site, monkeypatch):
    """Runs a function on the session in a request with a cookie, and returns the operations that were sent."""
    sent, send = [], LoginOperations._send
    monkeypatch.setattr(
        LoginOperations, "_send", lambda self, name, *args: sent.append(name) or send(self, name, *args)
    )

    def visit(cookie, use):
        def view(request):
            use(request.session)
            return HttpResponse()

        sent.clear()
        SessionMiddleware(view)(RequestFactory().get("/", headers={"Cookie": f"sessionid={cookie}"}))
        return sent

    return visit


def log_in(**fields):
    session = SessionStore()
    session.update({"user": "ada", **fields})
    session.save()
    return session.session_key


@pytest.mark.parametrize(
    "options, advice",
    [
        (None, "set BATON_LOGINS"),
        ({}, "add the name of the site"),
        ({"SITE": "login:shop:"}, "a site has a name"),
        ({"SITE": "shop", "SECRET": "x" * 32}, "remove SECRET"),
        ({"PREFIX": "login:"}, "replace PREFIX"),
        ({"SITE": "shop", "USER": "member_id"}, "set USER"),
        ({"SITE": "shop", "SERIALIZER": "yaml"}, "set SERIALIZER"),
        ({"SITE": "shop", "CLIENT": "http://node"}, "set CLIENT"),
        ({"SITE": "shop", "INDEPENDENT": "theme"}, "set INDEPENDENT"),
        ({"SITE": "shop", "INDEPENDENT": ["_auth*"]}, "matches _auth_user_id"),
    ],
)
def test_bad_settings_say_what_to_write(monkeypatch, options, advice):
    monkeypatch.setenv("BATON_NODES", "http://node")
    monkeypatch.setenv("BATON_TOKEN", "token")
    with override_settings(BATON_LOGINS=options), pytest.raises(ImproperlyConfigured, match=advice):
        SessionMiddleware(HttpResponse)


def test_a_user_is_no_object_is_valid_unicode_and_depends_on_no_independent_field(site):
    with pytest.raises(ImproperlyConfigured, match="has returned a dict"):
        log_in(user={"id": 7})
    with pytest.raises(ValueError, match="not valid Unicode"):
        log_in(user="\ud800")
    with override_settings(BATON_LOGINS=site | {"INDEPENDENT": ["us*"]}):
        with pytest.raises(ImproperlyConfigured, match="remove the field that USER reads"):
            log_in()


def test_the_table_of_sessions_is_refused(site):
    SessionMiddleware(HttpResponse)
    model = apps.get_model("sessions", "Session")
    with pytest.raises(ImproperlyConfigured, match="end_logins"):
        model.objects.filter(session_key="key").delete()
    with override_settings(SESSION_ENGINE="django.contrib.sessions.backends.db"):
        assert model.objects.model is model


def test_only_a_change_or_an_explicit_save_is_stored(visit):
    cookie = log_in(count=1)
    assert visit(cookie, lambda session: session["user"]) == ["load"]
    assert visit(cookie, lambda session: session.update(dict(user=session.pop("user")))) == ["load", "prolong"]
    assert visit(cookie, lambda session: session.update({"count": True})) == ["load", "save"]
    assert visit(cookie, lambda session: session.save()) == ["load", "save"]


def test_a_field_that_a_deploy_makes_independent_is_no_change_and_leaves_its_former_place(site, visit):
    for before, later in [([], ["theme"]), (["theme"], [])]:
        with override_settings(BATON_LOGINS=site | {"INDEPENDENT": before}):
            cookie = log_in(theme="dark")
        with override_settings(BATON_LOGINS=site | {"INDEPENDENT": later}):
            assert visit(cookie, lambda session: session.update({})) == ["load", "prolong"]
            visit(cookie, lambda session: session.pop("theme"))
        assert "theme" not in SessionStore(cookie)


def test_a_logout_fails_if_the_forgotten_login_lives_on(site):
    cookie = log_in()
    slow = SessionStore(cookie)
    assert slow["user"] == "ada"
    SessionStore(cookie).cycle_key()
    slow.save()
    assert slow.is_empty()
    with pytest.raises(LoginEndedError):
        slow.flush()


def test_a_poll_does_not_end_a_change_of_password(visit):
    cookie, rotated = log_in(), []

    def change_password(session):
        session.cycle_key()
        SessionStore(cookie).flush()  # Django logs a poll out if its hash of the password is outdated
        session["hash"] = "new"
        rotated.append(session.session_key)

    visit(cookie, change_password)
    assert dict(SessionStore(rotated[0])) == {"user": "ada", "hash": "new"}


def test_ending_the_others_rotates_the_cookie_and_keeps_the_id(site):
    cookie, _ = log_in(), log_in()
    session = SessionStore(cookie)
    ids = [login.id for login in list_logins("ada", session) if login.is_current]
    assert end_logins("ada", keep=session) == 1
    assert [login.id for login in list_logins("ada")] == ids
    assert (session.exists(cookie), session.exists(session.session_key)) == (False, True)


def test_both_clients_have_the_operations_and_a_revocation_ends_logins(connect):
    client, user, cookie = connect(), uuid.uuid4().hex, uuid.uuid4().hex
    logins = client.logins("shop")
    saved = logins.save(new_cookie=cookie, user=user, value=b"\xff", fields={"tab": b"1"}, ttl=60)
    assert logins.load(cookie)[:4] == (saved.id, user, b"\xff", {"tab": b"1"})
    assert logins.prolong(cookie)
    assert [login.id for login in logins.list(user)] == [saved.id]
    assert client.revoke(user, duration=60).logins == 1
    assert logins.end(cookie, user) == "ended"


def test_copy_does_not_outlive_a_logout_just_before_it_is_stored(site, monkeypatch):
    session, send = SessionStore(log_in()), LoginOperations._send
    session.keys()

    def log_out_first(self, name, *args):
        if name == "save":
            end_logins("ada")
        return send(self, name, *args)

    monkeypatch.setattr(LoginOperations, "_send", log_out_first)
    with pytest.raises(LoginEndedError):
        session.create()
    assert list_logins("ada") == []
    with pytest.raises(LoginEndedError):
        session.create()


def test_a_change_is_decoded_once_more_than_a_read(site, visit, monkeypatch):
    cookie, decoded, loads = log_in(visits=1), [], JSONSerializer.loads
    monkeypatch.setattr(JSONSerializer, "loads", lambda self, data: decoded.append(data) or loads(self, data))
    assert visit(cookie, lambda session: session.update({"visits": session["visits"] + 1})) == ["load", "save"]
    assert len(decoded) == 2


@pytest.mark.parametrize("value", [{17: 2}, [(1, 2)], {"a": Counter()}])
def test_the_serializer_json_refuses_what_it_would_change(site, value):
    with override_settings(BATON_LOGINS=site | {"SERIALIZER": "json"}):
        with pytest.raises(TypeError, match="JSON would change .* in the field 'cart'"):
            log_in(cart=value)


class Basket:
    """Has no __eq__."""

    def __init__(self):
        self.items = {"tea", "cups"}


def test_the_serializer_pickle_keeps_types_and_compares_them(site, visit):
    former = log_in(cart={"17": 2})
    with override_settings(BATON_LOGINS=site | {"SERIALIZER": "pickle"}):
        assert visit(former, lambda session: session.update({})) == ["load", "prolong"]
        cookie = log_in(cart={"17": 2}, basket=Basket())
        assert visit(cookie, lambda session: session.update({"user": session.pop("user")})) == ["load", "prolong"]
        assert visit(cookie, lambda session: session.update({"cart": {17: 2}})) == ["load", "save"]
    assert SessionStore(cookie)["cart"] == {17: 2}


def test_a_pickle_needs_its_signature_and_is_signed_again(site, visit, caplog):
    with override_settings(BATON_LOGINS=site | {"SERIALIZER": "pickle"}):
        cookie = log_in()
        with override_settings(SECRET_KEY="new"):
            assert dict(SessionStore(cookie)) == {}
            assert "SECRET_KEY" in caplog.text
            with override_settings(SECRET_KEY_FALLBACKS=["test"]):
                assert visit(cookie, lambda session: session.update({})) == ["load", "save"]
            assert SessionStore(cookie)["user"] == "ada"


def test_a_watch_awaits_what_its_callback_returns(site):
    async def close_at_logout():
        session, codes = SessionStore(log_in()), asyncio.Queue()
        session.keys()
        watch(session, lambda: codes.put(4001))
        end_logins("ada")
        return await asyncio.wait_for(codes.get(), 60)

    assert asyncio.run(close_at_logout()) == 4001


def test_a_move_names_odd_logins_and_keeps_expiries(site, monkeypatch):
    engine, skipped, written = "django.contrib.sessions.backends.cache", [], {}
    carts = {"ada": {"17": 2}, "bob": {}, "typed": {17: 2}, "large": "x" * 900_000}
    sessions = {user.ljust(32, "0"): FormerSession({"user": user, "cart": cart}, 60) for user, cart in carts.items()}
    monkeypatch.setattr(Source, "list_keys", lambda *_, **__: [list(sessions)])
    monkeypatch.setattr(Source, "read", lambda *_: sessions)
    monkeypatch.setattr(Source, "delete", lambda _, keys: [sessions.pop(key) for key in keys])
    monkeypatch.setattr(Source, "write", lambda _, key, data, row, left: written.update({data["user"]: left}))
    with pytest.raises(ImproperlyConfigured, match="choose a serializer"):
        import_logins(engine)
    with override_settings(BATON_LOGINS=site | {"SERIALIZER": "json"}):
        with pytest.raises(SourceError, match="'typed0…' of the user 'typed': JSON would change a key .* on_skip"):
            import_logins(engine)
        assert import_logins(engine, on_skip=skipped.append) == 2
        assert [str(error).split("'")[3] for error in skipped] == ["typed", "large"]
        with pytest.raises(SourceError, match="has served no save or logout.*is up to date: run `baton logins reset"):
            move_back(engine)
        end_logins("bob")
        with pytest.raises(SourceError, match="as after a rehearsal"):
            move_back(engine, apply=True, exclusive=True)
        assert move_back(engine, apply=True, baton_is_current=True, exclusive=True)[-3:] == (1, 3, 0)
    assert list(written) == ["ada"] and 0 < written["ada"] < 120


def test_the_way_back_leaves_alone_a_site_that_shares_the_engine(site, monkeypatch):
    engine, written = "django.contrib.sessions.backends.cache", []
    sessions = {user.ljust(32, "0"): FormerSession({"user": user}, 60) for user in ("ada", "bob", "admin")}
    monkeypatch.setattr(Source, "list_keys", lambda *_, **__: [list(sessions)])
    monkeypatch.setattr(Source, "read", lambda *_: sessions)
    monkeypatch.setattr(Source, "delete", lambda _, keys: [sessions.pop(key) for key in keys])
    monkeypatch.setattr(Source, "write", lambda _, key, data, row, left: written.append(data["user"]))
    with override_settings(BATON_LOGINS=site | {"SERIALIZER": "json"}):
        import_logins(engine)
        end_logins("bob")
        assert move_back(engine).kept == 2
        sessions["new".ljust(32, "0")] = FormerSession({"user": "admin"}, 3600)
        with pytest.raises(SourceError, match="does another site share"):
            move_back(engine, apply=True, baton_is_current=True)
        sessions["odd"] = FormerSession(ValueError(), 60)
        scope = {"owns": lambda _, data: data["user"] != "admin"}
        with pytest.raises(SourceError, match="pass skip_unreadable"):
            move_back(engine, apply=True, baton_is_current=True, exclusive=True)
        with pytest.raises(SourceError, match="pass skip_unreadable"):
            clear_former(engine, **scope)
        move_back(engine, apply=True, baton_is_current=True, skip_unreadable=True, **scope)
        del sessions["odd"]
    assert written == ["ada"]
    assert [session.data["user"] for session in sessions.values()] == ["ada", "admin", "admin"]
    with pytest.raises(SourceError, match="does another site share"):
        clear_former(engine)
    assert clear_former(engine, **scope) == 1
    assert [session.data["user"] for session in sessions.values()] == ["admin", "admin"]
    sessions["signed with the right key"] = FormerSession(ValueError(), 60)
    with pytest.raises(SourceError, match="has no live session of your site: check SECRET_KEY"):
        clear_former(engine, skip_unreadable=True, **scope)
