"""Crashes of the app of a session in the test kit."""

import json


def crash_at(session, choose):
    """Calls `choose` with the type of each write of a task: "call", "checkpoint" or "emit".

    If it returns "before" or "after", the app crashes before or after the node has got that message.
    """

    def filter(message, send):
        type = json.loads(message)["type"]
        moment = type in ("call", "checkpoint", "emit") and choose(type)
        if moment != "before":
            send(message)
        if moment:
            session.crash()

    session._driver.filter = filter
