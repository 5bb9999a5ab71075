import base64
import json
from pathlib import Path

import baton
import pytest

SECRETS = json.loads((Path(__file__).parents[3] / "docs" / "protocol.json").read_text(encoding="utf-8"))["secrets"]


def ticket_of(permission):
    secret = base64.b64encode(bytes.fromhex(SECRETS[permission])).decode()
    return base64.b64encode(json.dumps({"id": "room:ü", "secret": secret}).encode()).decode()


def test_narrowing_follows_the_protocol_and_never_widens():
    order = ["listen", "call", "close"]
    for has in order:
        for wants in order:
            assert baton.narrow(ticket_of(has), wants) == ticket_of(min(has, wants, key=order.index))


def test_bad_arguments_are_refused():
    for ticket, permission in [("no ticket", "call"), (ticket_of("close"), "internal")]:
        with pytest.raises(ValueError):
            baton.narrow(ticket, permission)
