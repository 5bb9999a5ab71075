"""Workflows on real nodes, whose apps and nodes are replaced and killed."""

import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from workflow_app import ROUNDS, TIMEOUT

import baton

APP = [sys.executable, Path(__file__).with_name("workflow_app.py")]


def answer_rounds(session, seed, progress):
    """Answers each round at about its timeout. Returns what the sender was told, and what the task's done handler got."""
    chance = random.Random(seed)
    told = []
    session.call("start", "ask", open=True)
    for push in session.pushes(after=0):
        if push.topic == "done":
            return told, push.value
        if push.topic == "round" and push.value < ROUNDS:
            progress.release()
            time.sleep(chance.uniform(0, 2 * TIMEOUT))
            try:
                session.call("answer", push.value)
                told.append(push.value)
            except baton.BatonError as error:
                assert error.code == "wait_ended"
                told.append(None)


def test_answers_race_timeouts_through_deploys_and_kills(cluster, tmp_path):
    effects = tmp_path / "effects"
    progress = threading.Semaphore(0)
    with ExitStack() as stack:
        client = stack.enter_context(baton.BackEnd(cluster.urls, cluster.token, timeout=60))
        sessions = [client.session(f"poll:{n}") for n in range(12)]

        def start_app():
            return stack.enter_context(cluster.running(APP, env={"EFFECTS": str(effects)}))

        def await_round():
            for _ in sessions:
                assert progress.acquire(timeout=60)

        app = start_app()
        pool = ThreadPoolExecutor(len(sessions))
        senders = [pool.submit(answer_rounds, session, n, progress) for n, session in enumerate(sessions)]
        await_round()
        for stop in ["kill", "terminate", "kill"]:
            await_round()
            getattr(app, stop)()
            app = start_app()
        await_round()
        with cluster.killed(cluster.owner(sessions[0].id)):
            results = [sender.result(timeout=60) for sender in senders]
        pool.shutdown()
        for session in sessions:
            session.destroy()

    for told, done in results:  # each commit has counted once, with the answer whose sender was told so
        assert (len(told), done) == (ROUNDS, {"error": None, "result": None, "seen": told})
    assert {answer is None for told, _ in results for answer in told} == {False, True}
    runs = {tuple(line.split()) for line in effects.read_text().splitlines()}
    assert len(runs) == len({run[:2] for run in runs}) == len({run[2] for run in runs}) == len(sessions) * ROUNDS


def test_large_group_is_replayed(cluster):
    with cluster.running(APP), baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        session = client.session("poll:large")
        session.call("start", "gather", open=True)
        done = next(push.value for push in session.pushes(after=0) if push.topic == "done")
        session.destroy()
    assert done == {"error": None, "result": 12_000_000, "seen": []}
