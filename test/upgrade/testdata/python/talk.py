"""A back end for the SDK of either release. It behaves as ../typescript/page.mjs does, and leaves a question open."""

import sys
import threading
import time
from collections.abc import Iterator

import baton

earlier = int(sys.argv[1])
reader = threading.Thread(target=sys.stdin.read, daemon=True)
reader.start()


def run(session: baton.Session, pushes: Iterator[baton.Push | baton.Gap], method: str, text: str) -> None:
    """Makes a call that starts the graph, and waits for the end of that run."""
    session.call(method, text)
    for push in pushes:
        assert isinstance(push, baton.Push), push
        if push.topic == "ended":
            assert push.value["error"] is None, push
            return


def check_thread(session: baton.Session, rounds: int) -> None:
    messages = [text for n in range(1, rounds + 2) for text in (f"mail {n}", f"draft mail {n}", f"sent with yes {n}")]
    thread = session.query("thread")
    assert thread == {"messages": messages[:-1], "questions": [f"send draft mail {rounds + 1}?"]}, thread


BackEnd = getattr(baton, "BackEnd", baton.Client)  # the SDK of 0.3 has one class for both
with BackEnd(timeout=60) as client:
    session = client.session("agent:ada")
    if earlier == 0 and hasattr(session, "open"):  # 0.3
        session.open(ttl=3600)
    elif earlier == 0:
        client.create(id=session.id)
    _, last_push = session.snapshot("thread")
    pushes = session.pushes(after=last_push)
    if earlier == 0:
        run(session, pushes, "say", "mail 1")
    rounds = earlier
    check_thread(session, rounds)
    while reader.is_alive():
        rounds += 1
        run(session, pushes, "answer", f"yes {rounds}")
        run(session, pushes, "say", f"mail {rounds + 1}")
        check_thread(session, rounds)
        print(rounds, flush=True)
        time.sleep(0.3)
