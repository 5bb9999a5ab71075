"""Django with sessions in its cache. See app in middleware_test.go."""

import sys
import types
import django
from django.conf import settings

port, ttl, setup, engine = sys.argv[1:]
guide = {"CACHES": {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache", "KEY_PREFIX": "shop"}}}
exec(setup, {}, guide)
settings.configure(
    SECRET_KEY="s",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    INSTALLED_APPS=["django.contrib.sessions"],
    SESSION_COOKIE_AGE=int(ttl),
    SESSION_SAVE_EVERY_REQUEST=True,
    **guide,
    LOGGING_CONFIG=None,
)
django.setup()
sys.modules["mysite.sessions"] = types.ModuleType("mysite.sessions")
exec(engine, vars(sys.modules["mysite.sessions"]))

from django.core.cache import caches
from django.http import HttpResponse, HttpResponseRedirect
from django.urls import path
from django_redis import get_redis_connection


def login(r):
    r.session.cycle_key()
    r.session["user"] = "ada"
    return HttpResponseRedirect("/")


def write(r):
    r.session["n"] = r.session.get("n", 0) + 1
    return HttpResponseRedirect("/")


def logout(r):
    r.session.flush()
    return HttpResponseRedirect("/")


def late_write(r):
    """A logout at another server overtakes this request's write."""
    cache = caches["sessions"]

    def set_after_logout(key, *args, **options):
        del cache.set
        cache.delete(key)
        return cache.set(key, *args, **options)

    cache.set = set_after_logout
    return write(r)


def spoil(r):
    """Stores a session that cannot be decoded, as after a deploy that has renamed a class."""
    key = caches["sessions"].make_key(r.session.cache_key)
    get_redis_connection("sessions").set(key, b"cgone\nCart\n.")
    r.session = type(r.session)()  # so that this request stores nothing over it
    r.COOKIES.clear()
    return HttpResponseRedirect("/")


urlpatterns = [
    path("", lambda r: HttpResponse("%s %d" % (r.session.get("user", "nobody"), r.session.get("n", 0)))),
    path("login", login),
    path("write", write),
    path("logout", logout),
    path("late-write", late_write),
    path("spoil", spoil),
]

from wsgiref.simple_server import make_server
from django.core.wsgi import get_wsgi_application

make_server("127.0.0.1", int(port), get_wsgi_application()).serve_forever()
