"""The site of test/logins, which describes its steps and its settings."""

import json
import os
import sys
import threading
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from urllib.request import ProxyHandler, build_opener

import django
from django.conf import settings
from django.core.management import call_command
from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.test import override_settings
from django.urls import path

import baton
from baton.django import clear_former, end_login, end_logins, import_logins, list_logins, move_back, watch

site = json.loads(os.environ["SITE"])
former_engine, former_settings = "django.contrib.sessions.backends.cache", {}
if site["Database"]:
    former_engine = "django.contrib.sessions.backends." + ("cached_db" if site["Redis"] else "db")
    options = {"init_command": "PRAGMA synchronous=OFF", "transaction_mode": "IMMEDIATE", "timeout": 60}
    former_settings = {
        "INSTALLED_APPS": ["django.contrib.sessions"],
        "DATABASES": {
            "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": site["Database"], "OPTIONS": options}
        },
    }
if site["Redis"]:
    backend = "django_redis.cache" if site["UsesDjangoRedis"] else "django.core.cache.backends.redis"
    cache = {"BACKEND": f"{backend}.RedisCache", "LOCATION": f"redis://{site['Redis']}", "KEY_PREFIX": "[shop]"}
    former_settings |= {"CACHES": {"default": cache}}
settings.configure(
    **former_settings,
    SECRET_KEY="django",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    LOGGING_CONFIG=None,
    SESSION_ENGINE=former_engine if site["IsControl"] else "baton.django",
    MIDDLEWARE=[("django.contrib.sessions.middleware" if site["IsControl"] else "baton.django") + ".SessionMiddleware"],
    SESSION_COOKIE_NAME="session",
    SESSION_COOKIE_AGE=site["Idle"] or site["Lifetime"],
    SESSION_SAVE_EVERY_REQUEST=site["Idle"] > 0,
    BATON_LOGINS={
        "CLIENT": baton.BackEnd(site["Nodes"], site["Token"]),
        "SITE": site["Site"],
        "INDEPENDENT": site.get("Independent") or [],
        "USER": lambda data: data.get("user"),
        "SERIALIZER": "pickle" if site["Redis"] else None,
    },
)
if site["Database"]:
    django.setup()
    call_command("migrate", verbosity=0)
watches = set()


def serve(request):
    session, logins, imported, moved = request.session, [], 0, {}
    session.keys()  # loads the login, as a look at request.user would
    for step in request.GET.getlist("do"):
        match step.split(" "):
            case "put", name, value:
                session[name] = value
            case "fill", name, size:
                session[name] = "x" * int(size)
            case ["trysave"]:
                with suppress(baton.BatonError):
                    session.save()
            case ["reject"]:
                return JsonResponse({}, status=401)
            case "delete", name:
                session.pop(name, None)
            case ["renew"]:
                session.cycle_key()
                if site["Lifetime"] < site["Idle"]:
                    session.set_expiry(timedelta(seconds=site["Lifetime"]))
            case ["logout"]:
                session.flush()
            case ["crash"]:
                raise RuntimeError("crash")
            case ["save"]:
                session.save()
            case ["reload"]:
                type(session)(session.session_key).load()
            case ["remember"]:
                session.set_expiry(365 * 86400)
            case "wait", gate:
                build_opener(ProxyHandler({})).open(site["Gates"] + gate).close()
            case ["watch"]:
                ended = threading.Event()
                watch(session, ended.set)
                watches.add(ended)
                ended.wait()
                watches.remove(ended)
            case "cart", count:
                others = [Counter({17: 1}), (1, 1.0, True)] if site["Redis"] else [1, 1.0, True]
                session["cart"] = {17 if site["Redis"] else "17": int(count), "others": others}
            case "import", *live:
                with override_settings(MIDDLEWARE=[]):  # as after the change of the settings
                    imported = import_logins(former_engine, live=bool(live))
            case "moveback", *apply:
                with override_settings(MIDDLEWARE=[]):
                    report = move_back(former_engine, apply=bool(apply), baton_is_current=True, exclusive=True)
                    moved = {"kept": report.kept, "deleted": report.deleted, "lost": report.lost}
            case ["clear"]:
                clear_former(former_engine, exclusive=True)
            case "list", user:
                logins = [
                    {"id": id, "device": data.get("device"), "isCurrent": is_current}
                    for id, data, is_current, *_ in list_logins(user, session)
                ]
            case "end", user, id:
                end_login(user, id)
            case "endall", user:
                end_logins(user)
            case "endothers", user:
                end_logins(user, keep=session)
    fields = {name: str(value) for name, value in session.items() if name != "_session_expiry"}
    return JsonResponse(
        {"fields": fields, "logins": logins, "watching": len(watches), "imported": imported, "moved": moved}
    )


class Handler(WSGIRequestHandler):
    disable_nagle_algorithm = True


urlpatterns = [path("", serve)]
host, port = site["Addr"].split(":")
ThreadedWSGIServer.request_queue_size = 128
server = ThreadedWSGIServer((host, int(port)), Handler)
server.set_app(get_wsgi_application())
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
os._exit(0)
