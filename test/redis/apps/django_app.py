"""Django with sessions in its cache: PORT REDIS"""

import sys
import django
from django.conf import settings

port, redis = sys.argv[1:3]
settings.configure(
    SECRET_KEY="s",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    INSTALLED_APPS=["django.contrib.sessions"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": "redis://%s/0" % redis}},
    LOGGING_CONFIG=None,
)
django.setup()

from django.http import HttpResponse
from django.urls import path


def login(r):
    r.session.cycle_key()
    r.session["user"] = "ada"
    return HttpResponse("in")


def write(r):
    r.session["n"] = r.session.get("n", 0) + 1
    return HttpResponse("n %d" % r.session["n"])


def logout(r):
    r.session.flush()
    return HttpResponse("out")


urlpatterns = [
    path("", lambda r: HttpResponse("hello " + r.session.get("user", "anonymous"))),
    path("login", login),
    path("write", write),
    path("logout", logout),
]

from wsgiref.simple_server import make_server
from django.core.wsgi import get_wsgi_application

make_server("127.0.0.1", int(port), get_wsgi_application()).serve_forever()
