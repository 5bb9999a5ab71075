"""Without an argument, this logs Ada in and prints her cookie. With a cookie, it prints the user."""

import sys

import django
from django.conf import settings
from django.http import HttpResponse
from django.test import Client
from django.urls import path

cookie = "".join(sys.argv[1:])
settings.configure(
    SECRET_KEY="for the test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    SESSION_ENGINE="baton.django",
    MIDDLEWARE=["baton.django.SessionMiddleware"],
    BATON_LOGINS={"SITE": "shop", "USER": lambda session: session.get("user")},
)
django.setup()


def page(request):
    if not cookie:
        request.session["user"] = "ada"
    return HttpResponse(request.session.get("user"))


urlpatterns = [path("", page)]
response = Client(headers={"cookie": cookie}).get("/")
print(response.content.decode() if cookie else "sessionid=" + response.cookies["sessionid"].value)
