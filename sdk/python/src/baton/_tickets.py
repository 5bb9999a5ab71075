"""Weaker tickets. See "Narrowed secrets" in sdk/CLIENT-PROTOCOL.md."""

import base64
import hashlib
import json
from typing import Literal

from ._errors import InvalidValueError

_PERMISSIONS = ("listen", "call", "close")
_WHOLE_SECRET_BYTES = 32


def narrow(ticket: str, permission: Literal["listen", "call", "close"]) -> str:
    """Derives a ticket that grants at most `permission`. Its holder cannot recover the original."""
    if permission not in _PERMISSIONS:
        raise InvalidValueError("a permission is listen, call or close")
    try:
        fields = json.loads(base64.b64decode(ticket))
        id, secret = fields["id"], base64.b64decode(fields["secret"])
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidValueError("invalid ticket: pass the ticket of a handle from create") from error
    granted = secret[0] if len(secret) > _WHOLE_SECRET_BYTES else len(_PERMISSIONS)
    for lower in range(granted - 1, _PERMISSIONS.index(permission), -1):
        secret = bytes([lower]) + hashlib.sha256(b"baton narrow" + secret).digest()
    return base64.b64encode(json.dumps({"id": id, "secret": base64.b64encode(secret).decode()}).encode()).decode()
