"""Django's model Session, whose table has no login of this engine."""

from typing import Any

from django.apps import apps  # type: ignore[import-untyped]
from django.conf import settings  # type: ignore[import-untyped]
from django.core.exceptions import ImproperlyConfigured  # type: ignore[import-untyped]


class _RefusedManager:
    """Takes the place of `Session.objects`. Code that deletes rows to log a user out would otherwise seem to succeed."""

    def __init__(self, original: Any) -> None:
        self._original = original

    def __get__(self, instance: Any, owner: Any = None) -> Any:
        if settings.SESSION_ENGINE == "baton.django":
            raise ImproperlyConfigured(
                "the table of the model Session has no login of baton.django: use its list_logins and end_logins"
            )
        return self._original.__get__(instance, owner)


def refuse_queries() -> None:
    """Does nothing unless the site has the model. Django's own tools use `_default_manager`, which stays."""
    if apps.is_installed("django.contrib.sessions"):
        model = apps.get_model("sessions", "Session")
        if not isinstance(manager := vars(model)["objects"], _RefusedManager):
            model.objects = _RefusedManager(manager)
